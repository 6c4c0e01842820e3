package keyindex

import (
	"cmp"
	"math"
)

// Number selects one of the numeric fields of an Entry.
type Number int

// The numeric fields of an Entry.
const (
	Version Number = iota
	Create
	Mod
	Lease
	numbers
)

// Number returns the field of e that n selects.
func (e *Entry) Number(n Number) int64 {
	switch n {
	case Version:
		return e.Version
	case Create:
		return e.Create
	case Mod:
		return e.Mod.Main
	}
	return int64(e.Lease)
}

// extremes are the lowest and highest value of each Number among the live keys of a node. They
// are computed on demand and dropped when the node changes.
type extremes [numbers]struct{ lowest, highest int64 }

func (x *extremes) add(n Number, lowest, highest int64) {
	x[n].lowest, x[n].highest = min(x[n].lowest, lowest), max(x[n].highest, highest)
}

// extremesOf returns the extremes of a node with live keys. Any goroutine may call it for a
// frozen node.
func (n *node) extremesOf() *extremes {
	if x := n.extremes.Load(); x != nil {
		return x
	}
	x := new(extremes)
	for i := range x {
		x[i].lowest, x[i].highest = math.MaxInt64, math.MinInt64
	}
	if n.leaf() {
		for i := range n.items() {
			if e := n.entry(i); !e.Tombstone {
				for num := range numbers {
					v := e.Number(num)
					x.add(num, v, v)
				}
			}
		}
	} else {
		for _, k := range n.children {
			if k.live > 0 {
				for num, of := range k.n.extremesOf() {
					x.add(Number(num), of.lowest, of.highest)
				}
			}
		}
	}
	n.extremes.Store(x)
	return x
}

// forgetExtremes must be called before the writer changes a node in place.
func (n *node) forgetExtremes() {
	if n.extremes.Load() != nil {
		n.extremes.Store(nil)
	}
}

// AllCompare reports whether every live key in [lo, hi) satisfies a comparison, and whether the range
// contains any live key. For each key, the holds function receives the result of comparing the selected numeric
// field with v, as by cmp.Compare. AllCompare takes O(log n), except for a "not equal" comparison over numbers
// on both sides of v, which takes O(n).
func (r Root) AllCompare(lo, hi []byte, of Number, v int64, holds func(order int) bool) (all, found bool) {
	q := comparison{of: of, v: v, holds: holds}
	all = r.top.n == nil || q.allHold(r.top, lo, hi)
	return all, q.found
}

type comparison struct {
	of    Number
	v     int64
	holds func(order int) bool
	found bool // whether a live key has been seen
}

func (q *comparison) holdsFor(number int64) bool { return q.holds(cmp.Compare(number, q.v)) }

// allHold checks the live keys in [lo, hi) in the subtree rooted at k.
func (q *comparison) allHold(k child, lo, hi []byte) bool {
	n := k.n
	if k.live == 0 {
		return true
	}
	if len(lo) == 0 && hi == nil {
		q.found = true
		x := n.extremesOf()[q.of]
		if !q.holdsFor(x.lowest) || !q.holdsFor(x.highest) {
			return false
		}
		if x.lowest >= q.v || x.highest <= q.v || q.holds(0) {
			return true // the comparison holds for all numbers in between
		}
	}
	from, to := n.within(lo, hi)
	for i := from; i < to; i++ {
		if !n.leaf() {
			first, last := lo, hi
			if i > from {
				first = nil
			}
			if i < to-1 {
				last = nil
			}
			if !q.allHold(n.children[i], first, last) {
				return false
			}
		} else if e := n.entry(i); !e.Tombstone {
			q.found = true
			if !q.holdsFor(e.Number(q.of)) {
				return false
			}
		}
	}
	return true
}
