//go:build !race

package mvcc

import (
	"bytes"
	"runtime"
	"slices"
	"testing"

	"keelson/internal/storage/revlog"
)

// TestMemoryForEachKey bounds the allocations of requests over many keys, as a proxy for their run
// time, which a test cannot measure reliably. It is excluded from race builds, which allocate more.
func TestMemoryForEachKey(t *testing.T) {
	const keys = 40_000
	m := filledWith(t, keys, revlog.Options{Inline: true}) // no other goroutine allocates
	m.Store.cfg.HashMaxBytes = 1
	atMost := func(limit uint64, what string, f func() error) {
		t.Helper()
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if err := f(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		runtime.ReadMemStats(&after)
		got := (after.TotalAlloc - before.TotalAlloc) / keys
		t.Logf("%s: %d bytes for each key", what, got)
		if got > limit {
			t.Errorf("%s: allocated %d bytes per key, want at most %d", what, got, limit)
		}
	}
	write := func(f func(tx *Tx) error) error {
		tx := m.Begin()
		defer m.Publish()
		defer tx.End()
		return f(tx)
	}
	if err := write(func(tx *Tx) error { return tx.Put(benchKey(keys), nil, 0) }); err != nil {
		t.Fatal(err)
	}
	atMost(8, "the youngest key", func() error {
		v := m.View()
		defer v.Release()
		res, err := v.Range(
			t.Context(),
			RangeOptions{KeyRange: pods("", "z"), Limit: 1, SortTarget: TargetCreate, SortOrder: SortDescend},
		)
		if len(res.KVs) != 1 || !bytes.Equal(keyOf(res.KVs[0]), benchKey(keys)) || !res.More || res.Count != keys+1 {
			t.Errorf("range for the newest key = %+v, want only that key, with More set and count %d", res, keys+1)
		}
		return err
	})
	var list []string
	for i := range keys {
		list = append(list, string(benchKey(i)))
	}
	slices.Sort(list)
	atMost(650, "the keys of a lease", func() error { return write(func(tx *Tx) error { return tx.DeleteKeys(list) }) })
	if err := write(func(tx *Tx) error { return tx.Put(benchKey(keys), nil, 0) }); err != nil || m.tree.Len() != 1 {
		t.Fatalf("the index has %d keys after Put (error: %v), want 1", m.tree.Len(), err)
	}
	atMost(1000, "their compaction", func() error {
		err := m.Compact(m.Revision())
		for more := true; more && err == nil; {
			more, err = m.CompactStep(100)
		}
		return err
	})
}
