package keyindex

import (
	"bytes"
	"fmt"
	"math"
)

// check walks the whole tree and returns the first broken invariant.
func (t *Tree) check() error {
	if len(t.list) != 0 {
		return fmt.Errorf("working list holds %d keys between calls", len(t.list))
	}
	if t.root.n == nil {
		if t.root.live != 0 {
			return fmt.Errorf("empty tree with %d live keys", t.root.live)
		}
		return nil
	}
	if n := t.root.n; !n.leaf() && len(n.children) < 2 {
		return fmt.Errorf("root has %d children", len(n.children))
	}
	c := checker{gen: t.gen}
	return c.node(t.root, nil, nil, 0)
}

type checker struct {
	gen       uint64
	leafDepth int
	sawLeaf   bool
}

// node checks the part of the tree below k, all keys of which are in [lo, hi).
func (c *checker) node(k child, lo, hi []byte, depth int) error {
	n := k.n
	if n.gen > c.gen {
		return fmt.Errorf("node of generation %d in a tree of generation %d", n.gen, c.gen)
	}
	if n.leaf() {
		if err := checkDir(n.dir(), n.body, lo, hi); err != nil {
			return err
		}
		if c.sawLeaf && c.leafDepth != depth {
			return fmt.Errorf("leaves at depths %d and %d", c.leafDepth, depth)
		}
		c.sawLeaf, c.leafDepth = true, depth
		return checkLeaf(k)
	}
	if err := checkKeys(n.keys(), lo, hi); err != nil {
		return err
	}
	if len(n.children) == 0 || len(n.children) > maxChildren || n.keys().count() != len(n.children)-1 {
		return fmt.Errorf("inner node with %d children and %d separators", len(n.children), n.keys().count())
	}
	if n.body != nil || n.side != nil {
		return fmt.Errorf("inner node with slots")
	}
	var live int64
	for i, below := range n.children {
		l, h := lo, hi
		if i > 0 {
			l = joined(n.keys().key(i - 1))
		}
		if i < len(n.children)-1 {
			h = joined(n.keys().key(i))
		}
		if below.n.gen > n.gen {
			return fmt.Errorf("frozen node of generation %d leads to one of %d", n.gen, below.n.gen)
		}
		if err := c.node(below, l, h, depth+1); err != nil {
			return err
		}
		live += below.live
	}
	if live != k.live {
		return fmt.Errorf("count of inner node is %d, its children have %d", k.live, live)
	}
	return nil
}

func joined(s splitKey) []byte { return append(append([]byte(nil), s.prefix...), s.suffix...) }

func checkKeys(ks keys, lo, hi []byte) error {
	if err := checkOrder(ks.block, ks.key, ks.search, lo, hi); err != nil {
		return err
	}
	if n := ks.count(); n > 0 && ks.suffixes()+ks.end(n, n-1) != len(ks.block) {
		return fmt.Errorf("block of %d bytes, keys end at %d", len(ks.block), ks.suffixes()+ks.end(n, n-1))
	}
	return nil
}

// checkDir checks a directory and that the records of the body are adjacent, each with one key.
func checkDir(d dir, body, lo, hi []byte) error {
	key := func(i int) splitKey { return d.key(body, i) }
	search := func(key []byte) (int, bool) { return d.search(body, key) }
	if err := checkOrder(d.block, key, search, lo, hi); err != nil {
		return err
	}
	if len(body) > math.MaxUint16 {
		return fmt.Errorf("body of %d bytes", len(body))
	}
	offsets := map[int]bool{}
	for i := range d.count() {
		offsets[d.offset(i)] = true
	}
	at := 0
	for at < len(body) {
		if !offsets[at] {
			return fmt.Errorf("the record at %d has no key", at)
		}
		delete(offsets, at)
		_, slotAt := recordAt(body, at)
		var s slot
		n := readSlot(body[slotAt:], &s)
		if n != slotBytes(&s) {
			return fmt.Errorf("slot %v in %d bytes", s, n)
		}
		at = slotAt + n
	}
	if at != len(body) || len(offsets) != 0 {
		return fmt.Errorf("records end at %d of %d, not there: %v", at, len(body), offsets)
	}
	return nil
}

// checkOrder checks the order, bounds and heads of the keys in a block, and that the search method finds
// each key.
func checkOrder(b block, keyOf func(int) splitKey, search func([]byte) (int, bool), lo, hi []byte) error {
	var prev []byte
	for i := range b.count() {
		key := joined(keyOf(i))
		switch {
		case i > 0 && bytes.Compare(prev, key) >= 0:
			return fmt.Errorf("key %q is not above %q", key, prev)
		case bytes.Compare(key, lo) < 0:
			return fmt.Errorf("key %q is below its bound %q", key, lo)
		case hi != nil && bytes.Compare(key, hi) >= 0:
			return fmt.Errorf("key %q is not below its bound %q", key, hi)
		case b.head(i) != headOf(keyOf(i).suffix):
			return fmt.Errorf("head of key %q is %08x", key, b.head(i))
		}
		if at, ok := search(key); !ok || at != i {
			return fmt.Errorf("search for key %d gives %d, %v", i, at, ok)
		}
		prev = key
	}
	return nil
}

func checkLeaf(k child) error {
	n := k.n
	items := n.items()
	if items == 0 || items > maxSlots {
		return fmt.Errorf("leaf with %d keys", items)
	}
	suffixes := 0
	for i := range items {
		suffixes += len(n.dir().suffix(n.body, i))
	}
	if items > 1 && suffixes > maxSuffixBytes {
		return fmt.Errorf("leaf with %d keys of %d bytes", items, suffixes)
	}
	if err := checkDeltas(n); err != nil {
		return err
	}
	if live := n.countLive(0, items); live != k.live {
		return fmt.Errorf("count of leaf is %d, it has %d", k.live, live)
	}
	if n.side == nil {
		for i := range items {
			if s := n.slot(i); s.newest() != 0 {
				return fmt.Errorf("older versions without a log")
			}
		}
		return nil
	}
	s := n.side
	if s.leases == nil && s.log == nil {
		return fmt.Errorf("empty side table")
	}
	if s.leases != nil && len(s.leases) != items || s.cuts != nil && len(s.cuts) != items {
		return fmt.Errorf("%d slots, %d leases, %d cuts", items, len(s.leases), len(s.cuts))
	}
	retained := 0
	for i := range items {
		slot := n.slot(i)
		count, err := s.checkChain(&slot, i)
		if err != nil {
			return err
		}
		retained += count
	}
	if retained+s.dead != len(s.log) || 2*s.dead > len(s.log) {
		return fmt.Errorf("log of %d records: %d retained, %d dead", len(s.log), retained, s.dead)
	}
	return nil
}

// checkDeltas checks that each delta replaces a different record of the leaf.
func checkDeltas(n *node) error {
	if n.side == nil {
		return nil
	}
	l := n.side.deltas
	if len(l) > 0 && (len(l)-deltaOffsets)%deltaBytes != 0 || l.count() > maxDeltas {
		return fmt.Errorf("%d bytes of deltas", len(l))
	}
	seen := 0
	for i := range n.items() {
		if l.of(n.dir().offset(i)) >= 0 {
			seen++
		}
	}
	if seen != l.count() {
		return fmt.Errorf("%d deltas, %d of them for a key", l.count(), seen)
	}
	return nil
}

// checkChain checks the chain of one slot and returns its length.
func (h *history) checkChain(s *slot, i int) (int, error) {
	if s.newest() == 0 && h.cut(i) != 0 {
		return 0, fmt.Errorf("a cut without a chain")
	}
	count, last := 0, s.revision()
	for p := s.newest(); p != 0 && p >= h.cut(i); p = h.at(p).older() {
		r := h.at(p)
		if !r.old().Rev.Less(last) {
			return 0, fmt.Errorf("older version %v under %v", r.old().Rev, last)
		}
		if d := h.depthAt(r.older()); d+1 != r.depth {
			return 0, fmt.Errorf("depth %d above depth %d", r.depth, d)
		}
		if r.jump != 0 && r.jump > r.older() {
			return 0, fmt.Errorf("jump to %d passes nothing, next is %d", r.jump, r.older())
		}
		if d := h.depthAt(r.jump); d != jumpDepth(r.depth) {
			return 0, fmt.Errorf("a record of depth %d jumps to depth %d, want %d", r.depth, d, jumpDepth(r.depth))
		}
		last = r.old().Rev
		count++
	}
	if count != h.retained(s.newest(), i) {
		return 0, fmt.Errorf("chain of %d, retained says %d", count, h.retained(s.newest(), i))
	}
	return count, nil
}

// depthAt returns the depth of a record, or 0 at the end of a chain.
func (h *history) depthAt(p recordPos) uint32 {
	if p == 0 {
		return 0
	}
	return h.at(p).depth
}
