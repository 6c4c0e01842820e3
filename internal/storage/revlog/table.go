package revlog

import (
	"math"
	"math/bits"

	"keelson/internal/base"
)

// position is the revision and offset of a record in a segment. It has no pointers, so the
// garbage collector does not scan tables.
type position struct {
	delta  uint32 // main revision minus the table's base
	sub    uint32
	offset uint32 // from the start of the file
}

// table maps the revisions of one segment to positions. It is immutable: the active segment's
// table grows by appending, which does not affect earlier copies.
type table struct {
	base int64 // main revision of the first record
	pos  []position
}

// fits reports whether a record with this main revision can be in the table.
func (t *table) fits(main int64) bool {
	return len(t.pos) == 0 || main-t.base <= math.MaxUint32
}

// add appends the next record. Its revision must be higher than all others.
func (t *table) add(r base.Revision, offset int64) {
	if len(t.pos) == 0 {
		t.base = r.Main
	}
	t.pos = append(t.pos, position{delta: uint32(r.Main - t.base), sub: uint32(r.Sub), offset: uint32(offset)})
}

func (t *table) rev(i int) base.Revision {
	p := t.pos[i]
	return base.Revision{Main: t.base + int64(p.delta), Sub: int64(p.sub)}
}

func (t *table) first() base.Revision {
	if len(t.pos) == 0 {
		return base.Revision{}
	}
	return t.rev(0)
}

func (t *table) last() base.Revision {
	if len(t.pos) == 0 {
		return base.Revision{}
	}
	return t.rev(len(t.pos) - 1)
}

// lowerBound returns the index of the first record at or after r.
func (t *table) lowerBound(r base.Revision) int {
	// If every transaction changed one key and nothing was reclaimed, the distance in
	// revisions is the index. This is common, and takes one cache miss instead of twenty.
	if i := r.Main - t.base; i >= 0 && i < int64(len(t.pos)) && t.rev(int(i)) == r {
		return int(i)
	}
	r.Sub = max(r.Sub, 0)
	if r.Sub > math.MaxUint32 && r.Main < math.MaxInt64 {
		r = base.Revision{Main: r.Main + 1}
	}
	switch {
	case len(t.pos) == 0 || r.Main < t.base:
		return 0
	case r.Main-t.base > math.MaxUint32 || r.Sub > math.MaxUint32:
		return len(t.pos)
	}
	return t.search(uint64(r.Main-t.base)<<32 | uint64(r.Sub))
}

// order returns the revision of record i as one number.
func (t *table) order(i int) uint64 { return uint64(t.pos[i].delta)<<32 | uint64(t.pos[i].sub) }

// nearRecords is the initial stride of the bracket method.
const nearRecords = 8

// search returns the index of the first record at or after x. A plain binary search would take a
// cache miss per step. Main revisions are spread evenly, so interpolation comes close, and sub
// revisions are consecutive within a transaction, so a second step is exact. From there, a
// galloping search finds a bracket for the final binary search. The worst case takes twice as many
// steps as a binary search alone. A second interpolation was measured to cost more than it saves.
func (t *table) search(x uint64) int {
	lo, hi := 0, len(t.pos)-1
	below, above := t.order(lo), t.order(hi)
	switch {
	case x <= below:
		return lo
	case x > above:
		return hi + 1
	case hi-lo > nearRecords:
		// (x-below) * (hi-lo) / (above-below), which is at most hi-lo
		high, low := bits.Mul64(x-below, uint64(hi-lo))
		share, _ := bits.Div64(high, low, above-below)
		guess := lo + int(share)
		if t.pos[lo].delta != t.pos[hi].delta {
			guess += int(uint32(x))
		}
		guess = min(max(guess, lo+1), hi-1)
		if p := t.pos[guess]; p.delta == uint32(x>>32) {
			guess = min(max(guess+int(uint32(x))-int(p.sub), lo+1), hi-1)
		}
		lo, hi = t.bracket(x, lo, hi, guess)
	}
	for hi-lo > 1 {
		if mid := int(uint(lo+hi) / 2); t.order(mid) < x {
			lo = mid
		} else {
			hi = mid
		}
	}
	return hi
}

// bracket narrows the range from lo to hi around x, starting at the index guess, which lies inside the range.
// Both on entry and on return, the record at lo is below x and the record at hi is not.
func (t *table) bracket(x uint64, lo, hi, guess int) (int, int) {
	switch at := t.order(guess); {
	case at == x:
		return guess - 1, guess
	case at < x:
		lo = guess
		for stride := nearRecords; hi-lo > stride; stride *= 2 {
			if t.order(lo+stride) >= x {
				return lo, lo + stride
			}
			lo += stride
		}
	default:
		hi = guess
		for stride := nearRecords; hi-lo > stride; stride *= 2 {
			if t.order(hi-stride) < x {
				return hi - stride, hi
			}
			hi -= stride
		}
	}
	return lo, hi
}

// find returns the index of the record of r.
func (t *table) find(r base.Revision) (int, bool) {
	i := t.lowerBound(r)
	return i, i < len(t.pos) && t.rev(i) == r
}
