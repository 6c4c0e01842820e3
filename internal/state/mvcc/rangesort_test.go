package mvcc

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// TestOnlyFirst checks that onlyFirst finds the same first item as a full sort.
func TestOnlyFirst(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	found := 0
	for range 2000 {
		items := make([]item, rnd.IntN(30))
		for i := range items {
			items[i].num = rnd.Int64N(40)
			items[i].mod.Main = int64(i)
		}
		descend := rnd.IntN(2) == 0
		sorted := slices.Clone(items)
		sortItems(sorted, TargetCreate, descend)
		if !onlyFirst(items, TargetCreate, descend) {
			continue
		}
		found++
		if items[0].num != sorted[0].num || items[0].mod != sorted[0].mod {
			t.Fatalf("%v is first, the sort says %v", items[0], sorted[0])
		}
		if len(sorted) > 1 && sorted[1].num == sorted[0].num {
			t.Fatalf("the first item's sort key %d is not unique", sorted[0].num)
		}
	}
	if found < 500 {
		t.Errorf("a unique first item was found in %d of 2000 cases, want at least 500", found)
	}
}
