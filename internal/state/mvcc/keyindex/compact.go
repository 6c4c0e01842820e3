package keyindex

import (
	"slices"

	"keelson/internal/base"
)

// Compact drops the versions of a key that can no longer be read after the store is compacted at the given
// revision. It keeps all versions after that revision. Of the remaining versions it keeps only the newest, and
// only if that version is a put or a tombstone written at exactly the compaction revision, which a watch
// starting there must see. Compact calls the dead function for each dropped revision, in no particular order;
// that function must not use the tree. A key with no versions left is removed. If there is nothing to drop, no
// node is copied.
func (t *Tree) Compact(key []byte, at int64, dead func(base.Revision)) {
	n, i, ok := t.Peek().find(key)
	if !ok {
		return
	}
	t.lookups++
	s := n.slot(i)
	if s.main > at {
		if newest, oldest, changed := trim(n, i, at, dead); changed {
			t.shorten(key, newest, oldest)
		}
		return
	}
	if s.newest() != 0 {
		reportFrom(n, i, s.newest(), dead)
	}
	if s.tombstone() && s.main < at {
		dead(s.revision())
		t.remove(&t.root, key)
		t.shrink()
		return
	}
	if s.newest() != 0 {
		t.shorten(key, 0, 0)
	}
}

// trim calls the dead function for each older version of slot i that must be dropped, and returns the chain
// that remains. The slot's latest version must be newer than the compaction revision.
func trim(n *node, i int, at int64, dead func(base.Revision)) (newest, oldest recordPos, changed bool) {
	s := n.slot(i)
	newest = s.newest()
	if newest == 0 {
		return 0, 0, false
	}
	h := &n.side.history
	cut := h.cut(i)
	found, newer := h.floor(newest, at)
	if found == 0 || found < cut {
		return 0, 0, false
	}
	r := h.at(found)
	if r.tombstone() && r.main < at {
		reportFrom(n, i, found, dead)
		if newer == 0 {
			return 0, 0, true
		}
		return newest, newer, true
	}
	if below := r.older(); below != 0 && below >= cut {
		reportFrom(n, i, below, dead)
		return newest, found, true
	}
	return 0, 0, false
}

// reportFrom calls the dead function for version p of slot i and for all older versions.
func reportFrom(n *node, i int, p recordPos, dead func(base.Revision)) {
	h := &n.side.history
	for cut := h.cut(i); p != 0 && p >= cut; p = h.at(p).older() {
		dead(h.at(p).old().Rev)
	}
}

// shorten replaces the chain of older versions of a key.
func (t *Tree) shorten(key []byte, newest, oldest recordPos) {
	k := &t.root
	for !k.n.leaf() {
		n := t.own(k)
		k = &n.children[n.keys().childFor(key)]
	}
	n := t.own(k)
	i, _ := n.dir().search(n.body, key)
	s := n.slot(i)
	before := n.side.retained(s.newest(), i)
	s.setNewest(newest)
	n.setSlot(i, s)
	n.setCut(i, oldest)
	n.dropped(before - n.side.retained(newest, i))
}

// remove removes a deleted key from the subtree rooted at k. Live counts do not change. If k's node is
// empty afterward, the caller must remove it.
func (t *Tree) remove(k *child, key []byte) {
	n := t.own(k)
	if n.leaf() {
		i, _ := n.dir().search(n.body, key)
		n.dropKey(i)
		return
	}
	i := n.keys().childFor(key)
	t.remove(&n.children[i], key)
	switch items := n.children[i].n.items(); {
	case items == 0:
		n.removeChild(i)
	case items < n.children[i].n.capacity()/4:
		if i+1 >= len(n.children) || !t.merge(n, i) {
			if i > 0 {
				t.merge(n, i-1)
			}
		}
	}
}

// dropKey removes key i of a leaf with its older versions.
func (n *node) dropKey(i int) {
	items, records := n.items(), 0
	if items == 1 {
		n.block, n.body, n.side = nil, nil, nil
		return
	}
	if n.side != nil {
		s := n.slot(i)
		records = n.side.retained(s.newest(), i)
		if n.side.leases != nil {
			n.side.leases = slices.Delete(n.side.leases, i, i+1)
		}
		if n.side.cuts != nil {
			n.side.cuts = slices.Delete(n.side.cuts, i, i+1)
		}
		if n.side.deltas.count() > 0 { // deltas refer to offsets, which are about to change
			var buf [maxSlots]slot
			n.rewrite(n.slots(buf[:0]))
		}
	}
	n.cutRecord(i)
	if n.side != nil {
		n.dropped(records)
	}
}

// cutRecord removes key i from the directory and the body of a leaf without deltas. It decodes no
// other record.
func (n *node) cutRecord(i int) {
	from := n.dir().offset(i)
	_, to := recordAt(n.body, from)
	to += readSlot(n.body[to:], new(slot))
	n.block = n.dir().remove(i, to-from).block
	if from >= int(n.ownFrom) && 4*len(n.body) > 3*cap(n.body) {
		n.body = slices.Delete(n.body, from, to)
	} else { // readers may use the body, or a quarter of its memory is unused
		n.body, n.ownFrom = slices.Concat(n.body[:from], n.body[to:]), 0
	}
}

// removeChild removes child i and an adjacent separator, so that a neighbor covers its range.
func (n *node) removeChild(i int) {
	n.children = slices.Delete(n.children, i, i+1)
	if n.keys().count() > 0 {
		n.block = n.keys().remove(max(i-1, 0))
	}
}

// merge joins children i and i+1 of n if the result is at most three quarters full. Nodes are
// only as large as their content, so a small node costs little more than its header.
func (t *Tree) merge(n *node, i int) bool {
	a, b := n.children[i], n.children[i+1]
	if a.n.items()+b.n.items() > a.n.capacity()*3/4 {
		return false
	}
	defer t.clearList()
	if a.n.leaf() {
		t.unpackLeaf(a.n, 0, a.n.items())
		t.unpackLeaf(b.n, 0, b.n.items())
	} else {
		t.addToList(a.n.keys(), 0, a.n.keys().count())
		t.list = append(t.list, n.keys().key(i))
		t.addToList(b.n.keys(), 0, b.n.keys().count())
	}
	if !fits(t.list) {
		return false
	}
	m := &node{gen: t.gen}
	if a.n.leaf() {
		m.joinSides(a.n, b.n, t.slots)
		m.block, m.body = packLeaf(t.list, t.slots)
		if m.side != nil {
			m.dropped(0)
		}
	} else {
		m.block, m.children = pack(t.list), slices.Concat(a.n.children, b.n.children)
	}
	n.children[i] = child{m, a.live + b.live}
	n.children = slices.Delete(n.children, i+1, i+2)
	n.block = n.keys().remove(i)
	return true
}

// joinSides builds the side table of node m, which receives the slots of node a followed by the slots of node
// b. It reuses the longer of the two logs, copies the chains from the shorter log into it, and updates the
// slots of the copied chains.
func (m *node) joinSides(a, b *node, slots []slot) {
	atB := a.items()
	for _, src := range []struct {
		n  *node
		at int
	}{{a, 0}, {b, atB}} {
		if src.n.side == nil {
			continue
		}
		for i, lease := range src.n.side.leases {
			m.setLease(src.at+i, lease, len(slots))
		}
	}
	logLen := func(n *node) int {
		if n.side == nil {
			return 0
		}
		return len(n.side.log)
	}
	if logLen(a)+logLen(b) == 0 {
		return
	}
	logOwner, ownerAt, other, otherAt := a, 0, b, atB
	if logLen(b) > logLen(a) {
		logOwner, ownerAt, other, otherAt = b, atB, a, 0
	}
	s := m.ensureSide()
	s.log, s.dead = logOwner.side.log, logOwner.side.dead
	if logOwner.side.cuts != nil {
		s.cuts = make([]recordPos, len(slots))
		copy(s.cuts[ownerAt:], logOwner.side.cuts)
	}
	if logLen(other) > 0 {
		var olds []Old
		for i := range other.items() {
			p := &slots[otherAt+i]
			olds = other.side.appendOlds(olds[:0], p.newest(), i)
			p.setNewest(s.adopt(olds))
		}
	}
}

// shrink removes a root with only one child.
func (t *Tree) shrink() {
	for n := t.root.n; n.items() <= 1; n = t.root.n {
		switch {
		case n.items() == 0:
			t.root = child{}
			return
		case n.leaf():
			return
		}
		t.root = n.children[0]
	}
}
