package keyindex

import (
	"bytes"
	"slices"
	"sync/atomic"

	"keelson/internal/base"
)

// These limits on node size were chosen by measurement.
//
// A larger leaf makes the tree flatter and gives the garbage collector fewer objects, while a smaller
// leaf makes changes cheaper, because an insert copies the leaf's directory and sometimes its body.
// With 128 keys a leaf takes about 2 KiB, and puts cost 10% less than with 64.
//
// Inner nodes are smaller because they are copied after nearly every Freeze, at 16 bytes per child.
// There are few of them, so this adds no level at a million keys.
//
// Key bytes are limited too, so that a node holds fewer keys if they are long. The common prefix does
// not count, because splitting would not shrink it.
const (
	maxSlots       = 128      // keys in a leaf
	maxChildren    = 32       // children of an inner node
	minChildren    = 2        // children of an inner node after a split
	maxSuffixBytes = 8 << 10  // key bytes in a node, excluding the prefix
	fillSlots      = 112      // keys that the Loader puts into a leaf (88% full)
	fillChildren   = 28       // children that the Loader puts into an inner node
	loaderArena    = 64 << 10 // key bytes that the Loader collects before it builds a leaf
	minRecord      = 6        // smallest size of a record without its suffix: six uvarints
)

// node is a leaf, whose children field is nil, or an inner node, whose body and side fields are nil. A node
// from an older generation than the tree's is frozen, and readers may be using it. No node inside a tree is
// empty. The fields that a search needs are in the first 64 bytes.
type node struct {
	block    block // a dir in a leaf; the len(children)-1 separator keys in an inner node
	children []child
	gen      uint64
	side     *side  // (leaves only) nil if no key needs it
	body     []byte // (leaves only) a record for each key; see dir
	ownFrom  uint16 // (leaves only) records from this offset on are not shared with another node
	ownDir   bool   // (leaves only) whether this node is the block's sole owner
	// extremes is computed on demand, and reset to nil when the node changes.
	extremes atomic.Pointer[extremes]
	// subtreeBytes is computed on demand, and only once the node is frozen. It is 0 until then.
	subtreeBytes atomic.Int64
}

func (n *node) dir() dir   { return dir{n.block} }
func (n *node) keys() keys { return keys{n.block} }

// child is a node and the number of live keys below it.
type child struct {
	n    *node
	live int64
}

// side holds the data that most keys do not need. It belongs to one node.
type side struct {
	leases []int64 // each slot's lease ID, or 0; nil if no slot has a lease
	deltas deltas  // slots that replace those in the body
	history
}

func (n *node) leaf() bool { return n.children == nil }

func (n *node) items() int {
	if n.leaf() {
		return n.block.count()
	}
	return len(n.children)
}

// capacity returns the maximum number of items.
func (n *node) capacity() int {
	if n.leaf() {
		return maxSlots
	}
	return maxChildren
}

// entry returns the Entry of slot i.
func (n *node) entry(i int) Entry {
	s := n.slot(i)
	return n.unpack(&s, i)
}

// unpack returns the Entry of s, which is slot i.
func (n *node) unpack(s *slot, i int) Entry {
	e := Entry{Mod: s.revision(), Create: s.create, Version: s.version, Tombstone: s.tombstone()}
	if n.side != nil && n.side.leases != nil {
		e.Lease = base.LeaseID(n.side.leases[i])
	}
	return e
}

// countLive returns the number of live keys among the slots in [a, b).
func (n *node) countLive(a, b int) int64 {
	var live int64
	for i := a; i < b; i++ {
		s := n.slot(i)
		live += s.live()
	}
	return live
}

// own makes k's node writable. A frozen node is replaced by a copy that shares the
// directory, the body and the log of older versions.
func (t *Tree) own(k *child) *node {
	n := k.n
	if n.gen == t.gen {
		n.forgetExtremes()
		return n
	}
	c := &node{
		gen: t.gen, block: n.block, children: slices.Clone(n.children), body: n.body, ownFrom: uint16(len(n.body)),
	}
	if n.side != nil {
		s := *n.side
		s.leases, s.cuts, s.deltas = slices.Clone(s.leases), slices.Clone(s.cuts), s.deltas.copied()
		c.side = &s
	}
	k.n = c
	return c
}

// ownForInsert is like the own method, for a leaf that is about to get a new key at index i. It also inserts
// an element into each per-key side table.
func (t *Tree) ownForInsert(k *child, i int) *node {
	n := k.n
	inPlace := n.gen == t.gen
	if inPlace {
		n.forgetExtremes()
	} else {
		c := &node{gen: t.gen, block: n.block, body: n.body, ownFrom: uint16(len(n.body))}
		if n.side != nil {
			copied := *n.side
			copied.deltas = slices.Clone(copied.deltas)
			c.side = &copied
		}
		k.n, n = c, c
	}
	if n.side != nil {
		if n.side.leases != nil {
			n.side.leases = insertAt(n.side.leases, i, 0, inPlace)
		}
		if n.side.cuts != nil {
			n.side.cuts = insertAt(n.side.cuts, i, 0, inPlace)
		}
	}
	return n
}

// add inserts key i into a leaf that the writer owns. If the leaf is full, or the key does not
// have its prefix, it changes nothing and returns false. The caller then rebuilds the leaf.
func (n *node) add(i int, key []byte, s *slot) bool {
	d := n.dir()
	items, prefix := d.count(), d.prefix()
	if items >= maxSlots || !bytes.HasPrefix(key, prefix) {
		return false
	}
	suffix := key[len(prefix):]
	// The total length of the suffixes is not stored, so we use an upper bound.
	if len(n.body)-items*minRecord+len(suffix) > maxSuffixBytes {
		return false
	}
	if more := recordBytes(len(suffix), s); cap(n.body)-len(n.body) < more {
		n.body, n.ownFrom = growBody(n.body, more, items+1), 0
	}
	n.block, n.ownDir = d.insert(i, headOf(suffix), len(n.body), n.ownDir).block, true
	n.body = appendRecord(n.body, suffix, s)
	return true
}

// insertAt returns s with v inserted at index i. It works in place if that is allowed and possible, and
// otherwise allocates a new array. It avoids append, which would double the array and waste memory.
func insertAt[T any](s []T, i int, v T, inPlace bool) []T {
	n := len(s)
	if inPlace && n < cap(s) {
		s = s[:n+1]
		copy(s[i+1:], s[i:n])
		s[i] = v
		return s
	}
	out := slices.Grow([]T(nil), n+1)[:n+1]
	copy(out, s[:i])
	out[i] = v
	copy(out[i+1:], s[i:])
	return out
}

// setLease sets the lease of slot i in a leaf with the given number of items. The lease table only exists if
// some key in the leaf has a lease.
func (n *node) setLease(i int, lease int64, items int) {
	if n.side == nil || n.side.leases == nil {
		if lease == 0 {
			return
		}
		n.ensureSide().leases = make([]int64, items)
	}
	n.side.leases[i] = lease
}

func (n *node) ensureSide() *side {
	if n.side == nil {
		n.side = &side{}
	}
	return n.side
}

// setCut sets the end of the chain of slot i.
func (n *node) setCut(i int, p recordPos) {
	if n.side.cuts == nil {
		if p == 0 {
			return
		}
		n.side.cuts = make([]recordPos, n.items())
	}
	n.side.cuts[i] = p
}

// dropped counts records that are no longer in a chain, and rewrites the log when more than
// half of it is dead. This way, each dropped record causes at most one record to be copied.
func (n *node) dropped(records int) {
	s := n.side
	s.dead += records
	if 2*s.dead <= len(s.log) {
		return
	}
	var buf [maxSlots]slot
	slots := n.slots(buf[:0])
	fresh := history{log: slices.Grow([]record(nil), len(s.log)-s.dead)}
	for i := range slots {
		if p := slots[i].newest(); p != 0 {
			slots[i].setNewest(fresh.adopt(s.appendOlds(nil, p, i)))
		}
	}
	s.history = fresh
	n.rewrite(slots)
	if s.log == nil && s.leases == nil {
		n.side = nil
	}
}
