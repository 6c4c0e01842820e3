package revlog

import (
	"context"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
)

// walkMetas completes a walk in slices of a few records each, and checks each Meta.
func (m *model) walkMetas(w *MetaWalk, slice int) (revs []base.Revision) {
	m.t.Helper()
	for {
		v := m.log.Publish()
		n := 0
		done, err := w.Slice(v, func(meta *Meta) bool {
			m.same(*meta, m.all[meta.Rev].kv, meta.Rev)
			revs = append(revs, meta.Rev)
			n++
			return n < slice
		})
		v.Release()
		if err != nil {
			m.t.Fatal(err)
		}
		if done {
			return revs
		}
	}
}

// TestMetaWalk walks over sealed and active segments, with all sidecars and without some,
// and with and without the goroutine that reads them.
func TestMetaWalk(t *testing.T) {
	for _, inline := range []bool{true, false} {
		disk := memfs.NewMem()
		opts := smallOptions(disk)
		opts.SegmentBytes, opts.Inline = 4096, inline
		m := newModel(t, mustCreate(t, opts), 11)
		m.fill(6, 60)
		m.log.housekeep()
		must(t, disk.Remove(sidecarName("log", 2)))
		last := m.revs[len(m.revs)-1]
		for _, slice := range []int{1, 7, 1 << 20} {
			for from := 0; from <= len(m.revs); from += len(m.revs)/5 + 1 {
				for to := from; to <= len(m.revs); to += len(m.revs)/3 + 1 {
					end := base.Revision{Main: last.Main + 5}
					if to < len(m.revs) {
						end = m.revs[to]
					}
					begin := base.Revision{Main: last.Main + 1}
					if from < len(m.revs) {
						begin = m.revs[from]
					}
					got := m.walkMetas(m.log.WalkMetas(begin, end), slice)
					want := m.revs[from:]
					if to < len(m.revs) {
						want = m.revs[from:to]
					}
					if len(got) != len(want) {
						t.Fatalf("inline %v, %v to %v in slices of %d: %d metas, want %d", inline, begin, end, slice, len(got), len(want))
					}
					for i := range got {
						if got[i] != want[i] {
							t.Fatalf("number %d is %v, want %v", i, got[i], want[i])
						}
					}
				}
			}
		}
		must(t, m.log.Close())
	}
}

// TestMetaWalkWhileReclaiming checks that a walk continues over segments that were rewritten since its
// last slice, and visits every live record.
func TestMetaWalkWhileReclaiming(t *testing.T) {
	opts := smallOptions(memfs.NewMem())
	opts.SegmentBytes = 4096
	m := newModel(t, mustCreate(t, opts), 12)
	m.fill(6, 60)
	m.log.housekeep()
	w := m.log.WalkMetas(base.Revision{}, base.Revision{Main: m.main + 1})
	seen := map[base.Revision]bool{}
	for round := 0; ; round++ {
		if round == 30 {
			for _, rev := range m.killOld(m.main) {
				m.log.MarkDead(rev)
			}
			for more := true; more; {
				var err error
				if more, err = m.log.Reclaim(context.Background(), 0.01, nil); err != nil {
					t.Fatal(err)
				}
			}
		}
		v := m.log.Publish()
		n := 0
		done, err := w.Slice(v, func(meta *Meta) bool {
			seen[meta.Rev] = true
			n++
			return n < 5
		})
		live := v.sources()
		must(t, err)
		if !done {
			v.Release()
			continue
		}
		for _, src := range live {
			for i := range src.tab.pos {
				if !seen[src.tab.rev(i)] {
					t.Errorf("record %v was passed over", src.tab.rev(i))
				}
			}
		}
		v.Release()
		break
	}
	must(t, m.log.Close())
}
