package keyindex

import "keelson/internal/base"

// Root is a point-in-time view of the index. It is an immutable value that any goroutine may read. It
// keeps its nodes in memory. The zero Root is empty.
//
// In all methods, an empty lo means the lowest key, hi is exclusive, and a nil hi means no upper bound.
type Root struct {
	top  child
	pool *scratchPool
}

// Len returns the number of live keys.
func (r Root) Len() int64 { return r.top.live }

// Get returns the latest version of key, which may be a tombstone.
func (r Root) Get(key []byte) (Entry, bool) {
	n, i, ok := r.find(key)
	if !ok {
		return Entry{}, false
	}
	return n.entry(i), true
}

// At returns the newest version of key with Main <= rev.
func (r Root) At(key []byte, rev int64) (mod base.Revision, tombstone, ok bool) {
	n, i, found := r.find(key)
	if !found {
		return base.Revision{}, false, false
	}
	o, ok := n.at(i, rev)
	return o.Rev, o.Tombstone, ok
}

// find returns the leaf for key and the key's index in it.
func (r Root) find(key []byte) (*node, int, bool) {
	n := r.top.n
	if n == nil {
		return nil, 0, false
	}
	for !n.leaf() {
		n = n.children[n.keys().childFor(key)].n
	}
	i, ok := n.dir().search(n.body, key)
	return n, i, ok
}

// at returns the newest version of slot i with main <= rev.
func (n *node) at(i int, rev int64) (Old, bool) {
	s := n.slot(i)
	return n.atSlot(&s, i, rev)
}

// atSlot is like the at method, for a slot that has already been read.
func (n *node) atSlot(s *slot, i int, rev int64) (Old, bool) {
	if s.main <= rev {
		return Old{Rev: s.revision(), Tombstone: s.tombstone()}, true
	}
	newest := s.newest()
	if newest == 0 {
		return Old{}, false
	}
	h := &n.side.history
	p, _ := h.floor(newest, rev)
	if p == 0 || p < h.cut(i) {
		return Old{}, false
	}
	return h.at(p).old(), true
}

// Count returns the number of live keys in [lo, hi) in O(log n).
func (r Root) Count(lo, hi []byte) int64 {
	above := r.top.live
	if hi != nil {
		above = r.below(hi)
	}
	return max(above-r.below(lo), 0)
}

// below returns the number of live keys below key.
func (r Root) below(key []byte) int64 {
	if len(key) == 0 || r.top.n == nil {
		return 0
	}
	var sum int64
	k := r.top
	for !k.n.leaf() {
		i := k.n.keys().childFor(key)
		for j := range k.n.children[:i] {
			sum += k.n.children[j].live
		}
		k = k.n.children[i]
	}
	i, _ := k.n.dir().search(k.n.body, key)
	if k.live == int64(k.n.items()) {
		return sum + int64(i) // no tombstones here
	}
	return sum + k.n.countLive(0, i)
}
