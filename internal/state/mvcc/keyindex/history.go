package keyindex

import (
	"fmt"
	"math/bits"
	"slices"

	"keelson/internal/base"
)

// history holds the older versions of all keys in a leaf.
//
// It is a log because a frequently written key may have a million versions, and the leaf is
// copied after each Freeze. Copies of the leaf share the log's memory: a frozen leaf sees the
// records below its own length, and only the newest copy, which the writer owns, appends.
//
// The versions of one key form a chain from newest to oldest. A version is always after its
// predecessor in the log. Each record also has a link to a version further back, as in a skip
// list (see jumpDepth). So finding the version at a revision takes O(log chain) steps.
//
//	log   [a1][b1][a2][a3][b2]        slot a -> a3 -> a2 -> a1
//	                                  slot b -> b2 -> b1
//
// Compact drops the oldest versions of a key without changing any records. Instead, each key has a cut,
// which is its oldest retained record and marks the end of the chain. When more than half of the log is
// dead, the log is rewritten.
type history struct {
	log []record
	// cuts holds each slot's oldest retained record, or 0 if the slot's whole chain is retained. A nil slice is
	// equivalent to all zeros.
	cuts []recordPos
	dead int // records in log that are in no chain
}

// recordPos is the index of a record in a log plus one; 0 is the end of a chain.
type recordPos uint32

// maxRecords bounds a log so that a recordPos fits next to the tombstone bit.
const maxRecords = tombstoneBit - 1

// record is one older version in the log.
type record struct {
	main  int64
	sub   uint32
	link  uint32    // tombstoneBit | position of the next older version
	jump  recordPos // an older version further back
	depth uint32    // length of the chain from here
}

func (r *record) older() recordPos { return recordPos(r.link &^ tombstoneBit) }
func (r *record) tombstone() bool  { return r.link&tombstoneBit != 0 }
func (r *record) old() Old {
	return Old{Rev: base.Revision{Main: r.main, Sub: int64(r.sub)}, Tombstone: r.tombstone()}
}

func (h *history) at(p recordPos) *record { return &h.log[p-1] }

// cut returns the oldest record in the chain of slot i, or 0 if no version has been dropped.
func (h *history) cut(i int) recordPos {
	if h.cuts == nil {
		return 0
	}
	return h.cuts[i]
}

// jumpDepth returns the depth of the record that a record at the given depth jumps to. The depth is written
// as a sum of numbers of the form 2^k-1, largest first, as in a skew-binary counter, and the smallest term is
// the length of the jump. As a result, adding a version reads only one or two records of its chain.
func jumpDepth(depth uint32) uint32 {
	for left := depth; left > 0; {
		part := uint32(1)<<(bits.Len32(left+1)-1) - 1
		if part == left {
			return depth - part
		}
		left -= part
	}
	return 0
}

// push appends a version to the chain that starts at the given position, and returns the chain's new start.
func (h *history) push(newest recordPos, main int64, sub uint32, tombstone bool) recordPos {
	if len(h.log) >= maxRecords {
		panic(fmt.Sprintf("keyindex: %d older versions in one leaf, limit %d", len(h.log), maxRecords))
	}
	r := record{main: main, sub: sub, link: uint32(newest), jump: newest}
	if tombstone {
		r.link |= tombstoneBit
	}
	if newest != 0 {
		before := h.at(newest)
		r.depth = before.depth
		// Two jumps of equal length are combined into a single jump of twice that length plus one.
		depth2 := jumpDepth(r.depth)
		if r.depth-depth2 == depth2-jumpDepth(depth2) {
			r.jump = 0
			if before.jump != 0 {
				r.jump = h.at(before.jump).jump
			}
		}
	}
	r.depth++
	if len(h.log) == cap(h.log) {
		// Growing by a quarter limits both copying and unused memory.
		grown := slices.Grow([]record(nil), len(h.log)+len(h.log)/4+4)
		h.log = append(grown, h.log...)
	}
	h.log = append(h.log, r)
	return recordPos(len(h.log))
}

// floor returns the newest version in a chain with main <= rev, and the next newer version. Each result is 0
// if there is no such version. It ignores the cut.
func (h *history) floor(newest recordPos, rev int64) (found, newer recordPos) {
	p := newest
	for p != 0 {
		r := h.at(p)
		if r.main <= rev {
			break
		}
		newer = p
		if r.jump != 0 && h.at(r.jump).main > rev {
			p = r.jump
		} else {
			p = r.older()
		}
	}
	return p, newer
}

// retained returns the length of slot i's chain.
func (h *history) retained(newest recordPos, i int) int {
	if newest == 0 {
		return 0
	}
	n := int(h.at(newest).depth)
	if cut := h.cut(i); cut != 0 {
		n -= int(h.at(cut).depth) - 1
	}
	return n
}

// appendOlds appends the versions of slot i's chain to dst, oldest first.
func (h *history) appendOlds(dst []Old, newest recordPos, i int) []Old {
	from, cut := len(dst), h.cut(i)
	for p := newest; p != 0 && p >= cut; p = h.at(p).older() {
		dst = append(dst, h.at(p).old())
	}
	slices.Reverse(dst[from:])
	return dst
}

// adopt copies a chain from another log into h and returns the start of the copy.
func (h *history) adopt(olds []Old) recordPos {
	var p recordPos
	for i := range olds {
		p = h.push(p, olds[i].Rev.Main, uint32(olds[i].Rev.Sub), olds[i].Tombstone)
	}
	return p
}
