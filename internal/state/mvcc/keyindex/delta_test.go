package keyindex

import (
	"fmt"
	"testing"

	"keelson/internal/base"
)

// TestDeltas checks that successive frozen roots, which share a leaf's slots but have different
// deltas, never change, even when the body is rewritten.
func TestDeltas(t *testing.T) {
	const keys, changes = 20, 3 * maxDeltas
	tree := New()
	for i := range keys {
		tree.Put(fmt.Appendf(nil, "k%02d", i), putEntry(int64(i+2)))
	}
	type moment struct {
		root Root
		mod  [keys]int64
	}
	var now moment
	for i := range keys {
		now.mod[i] = int64(i + 2)
	}
	now.root = tree.Freeze()
	moments := []moment{now}
	for c := range changes {
		at := c * 7 % keys
		now.mod[at] = int64(100 + c)
		tree.Put(fmt.Appendf(nil, "k%02d", at), putEntry(now.mod[at]))
		if n := tree.root.n; n.side.deltas.count() != (c+1)%(maxDeltas+1) {
			t.Fatalf("after %d changes: got %d deltas, want %d", c+1, n.side.deltas.count(), (c+1)%(maxDeltas+1))
		}
		now.root = tree.Freeze()
		moments = append(moments, now)
		if err := tree.check(); err != nil {
			t.Fatal(err)
		}
	}
	for c, m := range moments {
		i := 0
		m.root.Scan(nil, nil, func(key []byte, e Entry) bool {
			got, _ := m.root.Get(key)
			if e.Mod.Main != m.mod[i] || got != e {
				t.Errorf("after %d changes: key %s has %v, %v, want %d", c, key, e.Mod, got.Mod, m.mod[i])
			}
			i++
			return true
		})
		if i != keys {
			t.Errorf("after %d changes: the scan visited %d keys, want %d", c, i, keys)
		}
	}
}

// TestDeltasMove checks that deltas stay with their keys when other keys are inserted or removed.
func TestDeltasMove(t *testing.T) {
	tree := New()
	for i := range 10 {
		tree.Put(fmt.Appendf(nil, "k%d", i), putEntry(int64(i+2)))
	}
	old := tree.Freeze()
	tree.Put([]byte("k7"), putEntry(50))
	tree.Freeze()
	tree.Put([]byte("k3x"), putEntry(51))
	if e, _ := tree.Get([]byte("k7")); e.Mod.Main != 50 {
		t.Errorf("revision of k7 after an insert = %v, want 50", e.Mod)
	}
	tree.Freeze()
	tree.Put([]byte("k8"), putEntry(52))
	tree.Freeze()
	gone := putEntry(53)
	gone.Tombstone = true
	tree.Put([]byte("k2"), gone)
	tree.Freeze()
	tree.Compact([]byte("k2"), 60, func(base.Revision) {})
	for key, want := range map[string]int64{"k1": 3, "k3x": 51, "k7": 50, "k8": 52, "k9": 11} {
		if e, ok := tree.Get([]byte(key)); !ok || e.Mod.Main != want {
			t.Errorf("%s is at %v, want %d", key, e.Mod, want)
		}
	}
	if e, _ := old.Get([]byte("k7")); e.Mod.Main != 9 {
		t.Errorf("revision of k7 in the old root = %v, want 9", e.Mod)
	}
	if err := tree.check(); err != nil {
		t.Fatal(err)
	}
}

// TestStaleCursor checks that a cursor is valid for only one change.
func TestStaleCursor(t *testing.T) {
	tree := New()
	tree.Put([]byte("a"), putEntry(2))
	cursor := tree.Locate([]byte("a"))
	tree.Put([]byte("b"), putEntry(3))
	defer func() {
		if recover() == nil {
			t.Error("a spot from before a change was used")
		}
	}()
	tree.PutAt(&cursor, putEntry(4))
}
