package revlog

import (
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
)

// TestHold checks that dead records stay while they are held, even when their segments are merged.
// Afterwards they are removed.
func TestHold(t *testing.T) {
	m := newModel(t, mustCreate(t, smallOptions(memfs.NewMem())), 1)
	m.fill(6, 300)
	held := m.revs[len(m.revs)/2].Main
	all := m.revs
	m.log.Hold(held)
	for _, rev := range all {
		m.log.MarkDead(rev)
	}
	reclaim := func() {
		t.Helper()
		for more := true; more; {
			var err error
			more, err = m.log.Reclaim(t.Context(), 1e-9, nil)
			must(t, err)
		}
	}
	count := func() (n, before int) {
		v := m.log.Publish()
		defer v.Release()
		must(t, v.Scan(base.Revision{}, base.Revision{Main: 1 << 60}, func(r Record) bool {
			n++
			if r.Rev.Main < held {
				before++
			}
			return true
		}))
		return n, before
	}
	reclaim()
	since := 0
	for _, rev := range all {
		if rev.Main >= held {
			since++
		}
	}
	if n, before := count(); n-before != since || before >= len(all)-since {
		t.Errorf(
			"%d records from the held revision on, and %d before; there were %d and %d",
			n-before,
			before,
			since,
			len(all)-since,
		)
	}
	if m.log.HeldBytes() == 0 {
		t.Error("HeldBytes() = 0, want more")
	}
	m.log.Hold(holdsNothing)
	reclaim()
	if n, _ := count(); n >= since || m.log.HeldBytes() != 0 {
		t.Errorf("%d records and %d held bytes are left, want fewer than %d and 0", n, m.log.HeldBytes(), since)
	}
	must(t, m.log.Close())
}
