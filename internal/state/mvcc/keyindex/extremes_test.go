package keyindex

import "testing"

// TestExtremesAreKept checks that a change invalidates only the extremes of the nodes above it.
func TestExtremesAreKept(t *testing.T) {
	const keys = 50_000
	tree := fill(randomKeys(keys), keys)
	holds := func(order int) bool { return order > 0 }
	unknown := func() (n int) {
		var visit func(k child)
		visit = func(k child) {
			if k.n.extremes.Load() == nil {
				n++
			}
			for _, below := range k.n.children {
				visit(below)
			}
		}
		visit(tree.root)
		return n
	}
	if n := unknown(); n < keys/maxSlots {
		t.Fatalf("%d nodes have unknown extremes, want at least %d", n, keys/maxSlots)
	}
	for i := range 3 {
		if all, found := tree.Peek().AllCompare(nil, nil, Version, 0, holds); !all || !found {
			t.Fatal("there is a key without a version")
		}
		if n := unknown(); n != 0 {
			t.Errorf("%d nodes still have unknown extremes, want 0", n)
		}
		tree.Freeze()
		tree.Put([]byte("another key"), putEntry(1<<40+int64(i)))
		if n := unknown(); n == 0 || n > 10 {
			t.Errorf("a Put invalidated the extremes of %d nodes, want 1 to 10", n)
		}
	}
}
