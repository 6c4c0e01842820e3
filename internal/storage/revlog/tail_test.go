package revlog

import (
	"slices"
	"testing"

	"keelson/internal/base"
)

// TestViewsShareOneTail checks that views that are held for a long time keep no tail buffer but the newest in memory,
// and that they can still read the records that were in their own.
func TestViewsShareOneTail(t *testing.T) {
	onEachFS(t, func(t *testing.T, opts Options) {
		l := mustCreate(t, opts)
		defer func() { must(t, l.Close()) }()
		m := newModel(t, l, 1)
		var views []*View
		var revs [][]base.Revision
		for range 20 {
			m.write(10, 300)
			v := l.Publish()
			defer v.Release()
			views = append(views, v)
			revs = append(revs, slices.Clone(m.revs))
		}
		if l.app.file == views[0].active.file {
			t.Fatal("all records are in one segment, want several")
		}
		for i, v := range views {
			if tail := v.active.tail; tail != l.app.shared && tail.bytes() != nil {
				t.Errorf("view %d holds an old tail of %d bytes, want none", i, len(tail.bytes()))
			}
			m.check(v, revs[i])
		}
	})
}
