package lease

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"keelson/internal/base"
)

// TestAllKeysChecksOnce checks that a lease's keys are not all checked again for every put.
func TestAllKeysChecksOnce(t *testing.T) {
	s := NewStore(1)
	_, err := s.Grant(1, 10)
	if err != nil {
		t.Fatal(err)
	}
	const keys = 3000
	checked := 0
	all := func(caller string) bool {
		return s.AllKeys(1, caller, func(string) bool { checked++; return true })
	}
	for i := range keys {
		if !all("ann") || !all("bob") {
			t.Fatal("the key check failed, want the request to be permitted")
		}
		s.Move(fmt.Appendf(nil, "%d", i), 0, 1)
	}
	if checked != 2*(keys-1) {
		t.Errorf("checked %d times for %d keys and two users", checked, keys)
	}
	for range 100 { // a caller without permission is rejected at the same key each time
		s.AllKeys(1, "eve", func(k string) bool { checked++; return k != "2000" })
	}
	if checked > 2*keys+keys+100 {
		t.Errorf("AllKeys checked %d keys, want at most %d", checked, 3*keys+100)
	}
}

// TestAllKeys checks that the cached result equals the result of checking every key.
func TestAllKeys(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	s := NewStore(1)
	for id := range base.LeaseID(2) {
		if _, err := s.Grant(id+1, 10); err != nil {
			t.Fatal(err)
		}
	}
	at := map[string]base.LeaseID{}
	for range 30_000 {
		key := fmt.Sprint(rng.IntN(1000))
		to := base.LeaseID(rng.IntN(3))
		if rng.IntN(3) == 0 {
			to = 0
		}
		s.Move([]byte(key), at[key], to)
		at[key] = to
		if rng.IntN(20) > 0 {
			continue
		}
		limit := 900 + rng.IntN(100)
		allowed := func(k string) bool { return len(k) < 3 || k < fmt.Sprint(limit) }
		want := true
		for k, id := range at {
			want = want && (id != 1 || allowed(k))
		}
		if got := s.AllKeys(1, limit, allowed); got != want {
			t.Fatalf("all keys are allowed: %v, want %v", got, want)
		}
	}
	if !s.AllKeys(9, 1, func(string) bool { return false }) {
		t.Error("a lease that does not exist has keys")
	}
}
