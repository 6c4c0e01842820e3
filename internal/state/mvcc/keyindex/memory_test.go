package keyindex

import (
	"runtime"
	"slices"
	"testing"

	"keelson/internal/base"
)

// heapBytes returns the size of the heap after a garbage collection.
func heapBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// TestMemoryPerKey checks that a 40-byte key takes at most 75 bytes, regardless of insertion order.
func TestMemoryPerKey(t *testing.T) {
	n := 200_000 // the result is the same for a million
	if testing.Short() || raceEnabled {
		n = 20_000
	}
	random := randomKeys(n)
	ascending := sortKeys(slices.Clone(random))
	descending := slices.Clone(ascending)
	slices.Reverse(descending)
	for _, c := range []struct {
		name  string
		limit float64
		build func() *Tree
	}{
		{"random order", 75, func() *Tree { return fill(random, 100) }},
		{"random order, one batch", 75, func() *Tree { return fill(random, n) }},
		{"ascending", 75, func() *Tree { return fill(ascending, 100) }},
		{"ascending, one batch", 75, func() *Tree { return fill(ascending, n) }},
		{"descending", 75, func() *Tree { return fill(descending, 100) }},
		{"loaded", 72, func() *Tree { return load(ascending) }},
		{"paths", 40, func() *Tree { return fill(pathKeys(n), 100) }},
	} {
		before := heapBytes()
		tree := c.build()
		per := float64(heapBytes()-before) / float64(n)
		if tree.Len() != int64(n) {
			t.Errorf("%s: %d keys, want %d", c.name, tree.Len(), n)
		}
		t.Logf("%-24s %.1f bytes per key", c.name, per)
		if per > c.limit {
			t.Errorf("%s: %.1f bytes per key, limit %.0f", c.name, per, c.limit)
		}
	}
	runtime.KeepAlive(random)
	runtime.KeepAlive(ascending)
}

func load(sorted [][]byte) *Tree {
	l := NewLoader()
	for i, k := range sorted {
		l.Add(k, nil, putEntry(int64(i+2)))
	}
	return l.Tree()
}

// TestReadsAllocateNothing checks the reads that range requests use.
func TestReadsAllocateNothing(t *testing.T) {
	keys := pathKeys(10_000)
	tree := fill(keys, 100)
	for i, k := range keys {
		tree.Put(k, putEntry(int64(20_000+i)))
	}
	root := tree.Freeze()
	lo, hi := keys[100], keys[9000]
	count := 0
	for name, read := range map[string]func(){
		"Get":     func() { root.Get(keys[777]) },
		"At":      func() { root.At(keys[777], 5000) },
		"Count":   func() { root.Count(lo, hi) },
		"CountAt": func() { root.CountAt(lo, hi, 5000) },
		"Scan": func() {
			root.Scan(lo, hi, func([]byte, Entry) bool { count++; return true })
		},
		"ScanAt": func() {
			root.ScanAt(lo, hi, 5000, func([]byte, base.Revision) bool { count++; return true })
		},
		"ScanAll": func() {
			root.ScanAll(lo, hi, func([]byte, []Old, Entry) bool { count++; return true })
		},
	} {
		// Under the race detector, sync.Pool drops items at random, so scans may have to allocate their
		// scratch buffers.
		if got := testing.AllocsPerRun(100, read); got > 0 && !(raceEnabled && got <= 3) {
			t.Errorf("%s allocates %.0f times, want 0", name, got)
		}
	}
}

// TestPutCopiesLittle bounds what a Put of an existing key allocates when every node is frozen:
// the deltas, a share of the leaf's body, and the children of the nodes above.
func TestPutCopiesLittle(t *testing.T) {
	keys := pathKeys(50_000)
	tree := fill(keys, 100)
	const puts = 5000
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for i := range puts {
		tree.Put(keys[i*7919%len(keys)], putEntry(int64(100_000+i)))
		tree.Freeze()
	}
	runtime.ReadMemStats(&after)
	// The 32 children take 512 bytes in each of two or three inner nodes. The amortized cost of copying
	// a 1.5 KiB leaf, plus 4 deltas, comes to 350 bytes.
	if got := (after.TotalAlloc - before.TotalAlloc) / puts; got > 2600 {
		t.Errorf("a Put allocates %d bytes, limit %d", got, 2600)
	}
}

// TestInsertCopiesLittle bounds what a Put of a new key allocates when every node is frozen: a
// directory of 400 bytes, the leaf's node, an eighth of its body, a share of the splits, and
// the children of the nodes above.
func TestInsertCopiesLittle(t *testing.T) {
	keys := randomKeys(30_000)
	tree := fill(keys[:25_000], 100)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for i, k := range keys[25_000:] {
		tree.Put(k, putEntry(int64(100_000+i)))
		tree.Freeze()
	}
	runtime.ReadMemStats(&after)
	got := (after.TotalAlloc - before.TotalAlloc) / 5000
	t.Logf("%d bytes a key", got)
	if got > 2800 {
		t.Errorf("an insert allocates %d bytes, limit %d", got, 2800)
	}
}

// TestMemoryBytes compares the size that the index reports with the heap, as keys and then versions are added.
func TestMemoryBytes(t *testing.T) {
	keys := randomKeys(20_000)
	before := heapBytes()
	tree := fill(keys, 100)
	for round := range 3 {
		got, want := tree.Freeze().MemoryBytes(), heapBytes()-before
		if got < want*85/100 || got > want*115/100 {
			t.Errorf("round %d: MemoryBytes() = %d, want within 15%% of the heap's %d", round, got, want)
		}
		for i, k := range keys {
			tree.Put(k, putEntry(int64((round+2)*len(keys)+i)))
		}
	}
}
