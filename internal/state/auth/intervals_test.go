package auth

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/pkg/v3/adt"

	"keelson/internal/base"
)

// TestRightsModel compares the intervals type with a brute-force check of each key and permission, and
// with etcd's interval tree.
func TestRightsModel(t *testing.T) {
	var keys, ends [][]byte // all keys of up to three letters, and the range ends
	letters := []byte{0, 'a', 'b', 'c', 'd'}
	for _, a := range letters {
		keys = append(keys, []byte{a})
		ends = append(ends, []byte{a}, []byte{a, 0})
		for _, b := range letters {
			keys = append(keys, []byte{a, b})
			for _, c := range letters {
				keys = append(keys, []byte{a, b, c})
			}
		}
	}
	const seed = 7
	r := rand.New(rand.NewPCG(seed, seed))
	pick := func() base.KeyRange {
		kr := base.KeyRange{Key: ends[r.IntN(len(ends)-2)]} // after the last one there is only "d..."
		switch r.IntN(6) {
		case 0, 1:
		case 2:
			kr.End = []byte{0}
		default:
			kr.End = ends[r.IntN(len(ends))]
		}
		return kr
	}
	allowed, denied := 0, 0
	for range 20_000 {
		role := &authpb.Role{}
		for range r.IntN(6) {
			if kr := pick(); !kr.IsEmpty() {
				role.KeyPermission = append(role.KeyPermission, &authpb.Permission{Key: kr.Key, RangeEnd: kr.End})
			}
		}
		read, write := rights(role.KeyPermission)
		if len(write) > 0 {
			t.Fatal("the right to read lets write")
		}
		for i := range read[min(1, len(read)):] {
			if bytes.Compare(read[i].hi, read[i+1].lo) >= 0 || read[i].hi == nil {
				t.Fatalf("intervals overlap or touch: %q", read)
			}
		}
		tree := treeOf(role.KeyPermission, authpb.Permission_READ)
		kr := pick()
		for kr.IsEmpty() {
			if want := tree.Contains(adt.NewBytesAffineInterval(kr.Key, kr.End)); coverNothing(tree, kr) != want {
				t.Fatalf("range [%q, %q) with %v: etcd says %v", kr.Key, kr.End, role, want)
			}
			kr = pick()
		}
		want := true
		for _, k := range keys {
			in := false
			for _, p := range role.KeyPermission {
				in = in || rangeOf(p).Contains(k)
			}
			if kr.Contains(k) && !in {
				want = false
			}
		}
		if got := read.cover(kr); got != want {
			t.Fatalf("range [%q, %q) with %v: %v, want %v", kr.Key, kr.End, role, got, want)
		}
		if !kr.IsSingle() && !kr.IsFromKey() && tree.Contains(adt.NewBytesAffineInterval(kr.Key, kr.End)) != want {
			t.Fatalf("range [%q, %q) with %v: etcd says %v", kr.Key, kr.End, role, !want)
		}
		if want {
			allowed++
		} else {
			denied++
		}
	}
	if allowed < 1000 || denied < 1000 {
		t.Errorf("%d were allowed and %d denied: that proves little", allowed, denied)
	}
}

// TestChecksDoNotAllocate covers the checks that run for every request.
func TestChecksDoNotAllocate(t *testing.T) {
	s := sample(t)
	who := s.View().For(&Identity{Name: "eve", Revision: s.View().Revision()})
	kr := base.KeyRange{Key: []byte("app/1"), End: []byte("app/2")}
	if n := testing.AllocsPerRun(100, func() {
		if who.CheckRead(kr) != nil || who.CheckStill(s) != nil {
			t.Fatal("the permission check failed, want success")
		}
	}); n > 0 {
		t.Errorf("a permission check allocates %v times, want 0", n)
	}
}

func BenchmarkCheckRead(b *testing.B) {
	s := sample(b)
	for i := range 1000 {
		must(b, s.GrantPermission("apps", &authpb.Permission{Key: fmt.Appendf(nil, "k%04d", i)}))
	}
	who := s.View().For(&Identity{Name: "eve", Revision: s.View().Revision()})
	kr := base.KeyRange{Key: []byte("k0500")}
	for b.Loop() {
		if who.CheckRead(kr) != nil {
			b.Fatal("CheckRead failed, want success")
		}
	}
}

// withPermissions returns a store in which eve's role has n additional permissions.
func withPermissions(t *testing.T, n int) *Store {
	s := sample(t)
	for i := range n {
		must(
			t,
			s.GrantPermission(
				"apps",
				&authpb.Permission{PermType: authpb.Permission_READWRITE, Key: fmt.Appendf(nil, "k%04d", i)},
			),
		)
	}
	return s
}

// TestInvertedRangesShareTheTree checks that the interval tree is not rebuilt for each inverted range,
// because one transaction may contain 77,000 of them.
func TestInvertedRangesShareTheTree(t *testing.T) {
	v := withPermissions(t, 300).View()
	who := v.For(&Identity{Name: "eve", Revision: v.Revision()})
	kr := base.KeyRange{Key: []byte("k0100"), End: []byte("k0100")}
	if n := testing.AllocsPerRun(10, func() { must(t, who.CheckRead(kr)) }); n > 10 {
		t.Errorf("CheckRead allocates %v times, want at most 10", n)
	}
}

// TestUsersShareRights checks that a role's permissions are not copied for each of its users.
func TestUsersShareRights(t *testing.T) {
	const n = 300
	s := withPermissions(t, n)
	allocates := func(what string, f func()) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		if got := after.TotalAlloc - before.TotalAlloc; got > n*2048 {
			t.Errorf("%s: allocated %d bytes, want at most %d", what, got, n*2048)
		}
	}
	each := func(f func(name string)) {
		for i := range n {
			f(fmt.Sprint("u", i))
		}
	}
	mayRead := func(key string) func(string) {
		return func(name string) {
			must(
				t,
				s.View().For(&Identity{Name: name, Revision: s.View().Revision()}).CheckRead(base.KeyRange{Key: []byte(key)}),
			)
		}
	}
	each(func(name string) {
		must(t, s.AddUser(name, "", nil))
		must(t, s.GrantRole(name, "apps"))
	})
	allocates("checks", func() { each(mayRead("k0001")) })
	allocates("a grant, and checks", func() {
		must(t, s.GrantPermission("apps", &authpb.Permission{Key: []byte("x")}))
		each(mayRead("x"))
	})
	each(func(name string) {
		must(t, s.AddRole(name))
		must(t, s.GrantRole(name, name))
	})
	allocates("a grant, if each user has a role of its own too", func() {
		must(t, s.GrantPermission("apps", &authpb.Permission{Key: []byte("y")}))
	})
	each(mayRead("y"))
}

// countedTree counts the intervals that are visited.
type countedTree struct {
	adt.IntervalTree
	visited int
}

func (c *countedTree) Visit(in adt.Interval, f adt.IntervalVisitor) {
	c.IntervalTree.Visit(in, func(v *adt.IntervalValue) bool { c.visited++; return f(v) })
}

// TestInvertedRangeVisitsOneInterval checks that only one interval is visited, no matter how many
// permissions contain the key.
func TestInvertedRangeVisitsOneInterval(t *testing.T) {
	var granted []*authpb.Permission
	for i := range 100 {
		granted = append(granted, &authpb.Permission{Key: fmt.Append(nil, "a", i), RangeEnd: []byte("z")})
	}
	tree := &countedTree{IntervalTree: treeOf(granted, authpb.Permission_READ)}
	if !coverNothing(tree, base.KeyRange{Key: []byte("c"), End: []byte("b")}) || tree.visited != 1 {
		t.Errorf("coverNothing visited %d intervals, want it to return true after 1", tree.visited)
	}
}
