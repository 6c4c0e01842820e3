package auth

import (
	"bytes"
	"slices"
	"sort"
	"sync"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/pkg/v3/adt"

	"keelson/internal/base"
)

// interval represents the keys in [lo, hi). If hi is nil, there is no upper bound.
type interval struct{ lo, hi []byte }

// intervals is a sorted list of intervals that neither overlap nor touch.
type intervals []interval

// after reports whether the upper bound hi is greater than k.
func after(hi, k []byte) bool { return hi == nil || bytes.Compare(hi, k) > 0 }

// merged sorts intervals and joins those that overlap or touch.
func merged(all intervals) intervals {
	slices.SortFunc(all, func(a, b interval) int { return bytes.Compare(a.lo, b.lo) })
	out := all[:0]
	for _, i := range all {
		n := len(out)
		if n == 0 || out[n-1].hi != nil && bytes.Compare(out[n-1].hi, i.lo) < 0 {
			out = append(out, i)
		} else if last := &out[n-1]; last.hi != nil && after(i.hi, last.hi) {
			last.hi = i.hi
		}
	}
	return slices.Clip(out)
}

// cover reports whether all keys of a range are in the intervals.
func (in intervals) cover(kr base.KeyRange) bool {
	// Find the only interval that can contain the first key.
	n := sort.Search(len(in), func(i int) bool { return bytes.Compare(in[i].lo, kr.Key) > 0 }) - 1
	if n < 0 || !after(in[n].hi, kr.Key) {
		return false
	}
	hi := in[n].hi
	switch {
	case kr.IsSingle(), hi == nil:
		return true
	case kr.IsFromKey():
		return false
	}
	return bytes.Compare(hi, kr.End) >= 0
}

// rights returns the intervals that the granted permissions make readable and writable.
func rights(granted []*authpb.Permission) (read, write intervals) {
	for _, p := range granted {
		lo, hi := rangeOf(p).Bounds()
		if allows(p, authpb.Permission_READ) {
			read = append(read, interval{lo, hi})
		}
		if allows(p, authpb.Permission_WRITE) {
			write = append(write, interval{lo, hi})
		}
	}
	return merged(read), merged(write)
}

// allows reports whether p permits the given type of access. A permission of unknown type allows nothing.
func allows(p *authpb.Permission, do authpb.Permission_Type) bool {
	return p.PermType == do || p.PermType == authpb.Permission_READWRITE
}

// grants holds the permissions of a list of roles, and is shared by all users who have that list. The
// lookup structures are built on first use, so that changing a role with many users stays cheap.
type grants struct {
	list        string         // the names of the roles
	roles       []*authpb.Role // an element is nil if the role does not exist
	once        sync.Once      // guards building the intervals
	read, write access
}

// access is a set of keys that may be read, or a set of keys that may be written.
type access struct {
	treeOnce sync.Once
	in       intervals
	tree     adt.IntervalTree
}

func (g *grants) granted() (all []*authpb.Permission) {
	for _, r := range g.roles {
		all = append(all, r.GetKeyPermission()...)
	}
	return all
}

func (g *grants) may(do authpb.Permission_Type, kr base.KeyRange) bool {
	a := &g.write
	if do == authpb.Permission_READ {
		a = &g.read
	}
	if kr.IsEmpty() {
		a.treeOnce.Do(func() { a.tree = treeOf(g.granted(), do) })
		return coverNothing(a.tree, kr)
	}
	g.once.Do(func() { g.read.in, g.write.in = rights(g.granted()) })
	return a.in.cover(kr)
}

// coverNothing is the equivalent of the cover method for a range that ends before it begins. All members have
// to agree on the result, because a transaction with such a range may also write. etcd's result
// depends on the structure of its interval tree, so we use the same tree. Every interval that the tree
// visits contains the first key, so we stop at the first interval; Contains would visit them all.
func coverNothing(tree adt.IntervalTree, kr base.KeyRange) (found bool) {
	tree.Visit(adt.NewBytesAffineInterval(kr.Key, kr.End), func(*adt.IntervalValue) bool {
		found = true
		return false
	})
	return found
}

// treeOf returns an etcd interval tree of the permissions that allow the given type of access.
func treeOf(granted []*authpb.Permission, do authpb.Permission_Type) adt.IntervalTree {
	tree := adt.NewIntervalTree()
	for _, p := range granted {
		switch r := rangeOf(p); {
		case !allows(p, do):
		case r.IsSingle():
			tree.Insert(adt.NewBytesAffinePoint(r.Key), nil)
		case r.IsFromKey():
			tree.Insert(adt.NewBytesAffineInterval(r.Key, nil), nil)
		default:
			tree.Insert(adt.NewBytesAffineInterval(r.Key, r.End), nil)
		}
	}
	return tree
}
