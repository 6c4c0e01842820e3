// The race detector makes sync.Pool drop items, which adds allocations.
//go:build !race

package revlog

import (
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// TestAllocations checks that appending and reading allocate nothing but the buffers of records.
// Decryption needs one buffer for each GetAll batch, and one buffer for a whole list.
func TestAllocations(t *testing.T) {
	t.Run("plain", func(t *testing.T) { testAllocations(t, nil, 0, 0) })
	t.Run("encrypted", func(t *testing.T) { testAllocations(t, keysOf(1, 1), 1, 16) })
}

func testAllocations(t *testing.T, keys *encryption.Keys, one, batches float64) {
	l := mustCreate(
		t,
		Options{FS: vfs.OS{}, Dir: t.TempDir(), NoSync: true, SegmentBytes: 1 << 20, TailBytes: 64 << 10, Keys: keys},
	)
	a := newBenchAppender(l, 200)
	next := func() {
		must(t, a.next())
	}
	for range 20_000 { // several segments
		next()
	}
	l.housekeep()
	v := l.Publish()
	revs := make([]base.Revision, 500)
	for i := range revs {
		revs[i] = base.Revision{Main: int64(2 + i*7919%20_000)}
	}
	payloads := make([][]byte, 0, len(revs))
	find := v.Locator()
	must(t, find.Find(revs, make([]int, len(revs))))
	for _, c := range []struct {
		name string
		most float64
		f    func()
	}{
		{"Append", 0.1, next},
		{"Get", one, func() {
			if _, err := v.Get(revs[0]); err != nil {
				t.Fatal(err)
			}
		}},
		{"Read of 500", one, func() {
			for r := v.Read(find.Locations); r.Len() > 0; {
				if _, _, err := r.Next(); err != nil {
					t.Fatal(err)
				}
			}
		}},
		{"Scan", one, func() {
			must(t, v.Scan(base.Revision{Main: 5}, base.Revision{Main: 500}, func(Record) bool { return true }))
		}},
		{"GetAll of 500", batches, func() {
			var err error
			if payloads, err = v.GetAll(payloads[:0], revs); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		if got := testing.AllocsPerRun(200, c.f); got > c.most {
			t.Errorf("%s: %.2f allocations, want at most %.1f", c.name, got, c.most)
		}
	}
	v.Release()
	must(t, l.Close())
}
