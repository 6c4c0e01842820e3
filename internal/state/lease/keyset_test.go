package lease

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

// TestKeySet compares a keySet with a map while growing it to many chunks and emptying it again, three times.
func TestKeySet(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var s keySet
	want := map[string]bool{}
	change := func(key string, add bool) {
		t.Helper()
		if s.has(key) != want[key] {
			t.Fatalf("has(%q) = %v, want %v", key, !want[key], want[key])
		}
		if add {
			s.add(key)
			want[key] = true
		} else {
			s.remove(key)
			delete(want, key)
		}
		if s.len != len(want) || r.IntN(200) == 0 && !slices.Equal(s.all(), slices.Sorted(maps.Keys(want))) {
			t.Fatalf("the set differs after %q: %d keys, want %d", key, s.len, len(want))
		}
		if slices.ContainsFunc(s.chunks, func(c []string) bool { return len(c) == 0 || len(c) > chunkKeys }) {
			t.Fatalf("a chunk is empty or too long after %q", key)
		}
	}
	shuffle := func(keys []string) { r.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] }) }
	for _, order := range []func([]string){slices.Sort[[]string], slices.Reverse[[]string], shuffle} {
		for range 20 * chunkKeys {
			change(strconv.Itoa(r.IntN(10*chunkKeys)), r.IntN(4) > 0)
		}
		keys := s.all()
		order(keys)
		for _, key := range keys {
			change(key, false)
		}
	}
}
