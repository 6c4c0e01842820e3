package revlog

import (
	"math"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
)

// metasAfter returns the revisions that Metas yields, and checks each Meta.
func (m *model) metasAfter(after base.Revision) (revs []base.Revision) {
	m.t.Helper()
	err := m.log.Metas(after, func(batch []Meta) error {
		for i := range batch {
			m.same(batch[i], m.all[batch[i].Rev].kv, batch[i].Rev)
			revs = append(revs, batch[i].Rev)
		}
		return nil
	})
	if err != nil {
		m.t.Fatal(err)
	}
	return revs
}

// TestMetasAfter runs Metas from revisions in a segment with a sidecar, in a segment without a
// sidecar, and in the active segment.
func TestMetasAfter(t *testing.T) {
	disk := memfs.NewMem()
	opts := smallOptions(disk)
	opts.SegmentBytes = 4096
	m := newModel(t, mustCreate(t, opts), 12)
	m.fill(6, 60)
	m.log.housekeep()
	must(t, disk.Remove(sidecarName("log", 2)))
	m.log.MarkDead(m.revs[len(m.revs)/2])
	m.log.MarkDead(m.revs[len(m.revs)-2])
	all := m.metasAfter(base.Revision{})
	if len(all) != len(m.revs)-2 {
		t.Fatalf("%d records, want %d", len(all), len(m.revs)-2)
	}
	for i, after := range all {
		if got := m.metasAfter(after); len(got) != len(all)-i-1 || len(got) > 0 && got[0] != all[i+1] {
			t.Fatalf("%d records after %v, want %d", len(got), after, len(all)-i-1)
		}
		rest := 0
		for _, r := range all[i:] {
			if r.Main > after.Main {
				rest++
			}
		}
		if got := m.metasAfter(base.Revision{Main: after.Main, Sub: math.MaxInt64}); len(got) != rest {
			t.Fatalf("%d records after revision %d, want %d", len(got), after.Main, rest)
		}
	}
}
