package keyindex

import "slices"

// part is a node created by a split, with the separator before it.
type part struct {
	sep []byte
	child
}

// addToList appends the keys in [a, b) of an inner node to the working list.
func (t *Tree) addToList(k keys, a, b int) {
	for i := a; i < b; i++ {
		t.list = append(t.list, k.key(i))
	}
}

// unpackLeaf appends the keys in [a, b) of a leaf and their slots to the working lists.
func (t *Tree) unpackLeaf(n *node, a, b int) {
	d := n.dir()
	for i := a; i < b; i++ {
		t.list = append(t.list, d.key(n.body, i))
		t.slots = append(t.slots, n.slot(i))
	}
}

// clearList empties the working lists, so that they reference no old node.
func (t *Tree) clearList() {
	clear(t.list)
	t.list, t.slots = t.list[:0], t.slots[:0]
}

// fits reports whether the keys are short enough for one node.
func fits(list []splitKey) bool { return suffixBytes(list) <= maxSuffixBytes }

func suffixBytes(list []splitKey) int {
	plen, sum := commonPrefix(list), 0
	for _, s := range list {
		sum += s.len() - plen
	}
	return sum
}

// middle returns where to split a list so that both sides have about the same size, counting
// keys and slots.
func middle(list []splitKey) int {
	const slotBytes = 32
	plen := commonPrefix(list)
	total := suffixBytes(list) + slotBytes*len(list)
	m, sum := 0, 0
	for {
		w := list[m].len() - plen + slotBytes
		if 2*sum+w >= total {
			return max(m, 1)
		}
		m, sum = m+1, sum+w
	}
}

// leafCuts returns the positions at which the list must be split into leaves. The added argument is the
// index of the key that was just added, or -1 if there is none.
func leafCuts(cuts []int, list []splitKey, offset, added int) []int {
	n := len(list)
	if n < 2 || n <= maxSlots && fits(list) {
		return cuts
	}
	m := min(middle(list), n-1)
	switch {
	case added == n-1:
		m = n - 1 // keys are arriving in ascending order, so keep the left leaf full
	case added == 0:
		m = 1
	}
	cuts = leafCuts(cuts, list[:m], offset, -1)
	cuts = append(cuts, offset+m)
	return leafCuts(cuts, list[m:], offset+m, -1)
}

// cutLeaf stores the keys and slots from the working lists in k's leaf, and splits the leaf if it is too
// large. The writer must own the leaf, and the leaf's side table must be complete. It returns the new leaves.
func (t *Tree) cutLeaf(k *child, added int) []part {
	defer t.clearList()
	n, list, slots := k.n, t.list, t.slots
	cuts := leafCuts(nil, list, 0, added)
	if len(cuts) == 0 {
		n.block, n.body = packLeaf(list, slots)
		n.ownFrom = 0
		if n.side != nil {
			n.side.deltas = nil
		}
		return nil
	}
	cuts = append(cuts, len(list))
	logOwner := t.logOwner(n, cuts)
	var parts []part
	from := 0
	for c, to := range cuts {
		p := &node{gen: t.gen}
		p.takeSide(n, from, slots[from:to], c == logOwner)
		p.block, p.body = packLeaf(list[from:to], slots[from:to])
		if c == logOwner {
			p.dropped(0)
		}
		piece := part{child: child{p, liveSlots(slots[from:to])}}
		if from > 0 {
			piece.sep = separator(list[from-1], list[from])
		}
		parts = append(parts, piece)
		from = to
	}
	*k = parts[0].child
	return parts[1:]
}

// liveSlots returns the number of live keys.
func liveSlots(slots []slot) int64 {
	var live int64
	for i := range slots {
		live += slots[i].live()
	}
	return live
}

// logOwner returns the part of a split leaf that keeps the log of older versions, which is the part
// with the most versions. This avoids copying the long history of a frequently written key.
func (t *Tree) logOwner(n *node, cuts []int) int {
	if n.side == nil || len(n.side.log) == 0 {
		return -1
	}
	logOwner, most, from := -1, 0, 0
	for c, to := range cuts {
		sum := 0
		for i := from; i < to; i++ {
			sum += n.side.retained(t.slots[i].newest(), i)
		}
		if sum > most {
			logOwner, most = c, sum
		}
		from = to
	}
	return logOwner
}

// takeSide gives n its share of src's side table. Node n receives the given slots, which start at the given
// index in src. Slots whose older versions move to another log are updated.
func (n *node) takeSide(src *node, from int, slots []slot, logOwner bool) {
	if src.side == nil {
		return
	}
	to := from + len(slots)
	for i, lease := range src.side.leases[min(from, len(src.side.leases)):min(to, len(src.side.leases))] {
		n.setLease(i, lease, len(slots))
	}
	if logOwner {
		s := n.ensureSide()
		s.log, s.dead = src.side.log, len(src.side.log)
		if src.side.cuts != nil {
			s.cuts = slices.Clone(src.side.cuts[from:to])
		}
		for i := range slots {
			s.dead -= s.retained(slots[i].newest(), i)
		}
		return
	}
	var olds []Old
	for i := range slots {
		if p := slots[i].newest(); p != 0 {
			olds = src.side.appendOlds(olds[:0], p, from+i)
			slots[i].setNewest(n.ensureSide().adopt(olds))
		}
	}
}

// addChildren inserts nodes after child i of k's node. The writer owns that node, and its child i
// is up to date.
func (t *Tree) addChildren(k *child, i int, more []part) []part {
	n := k.n
	t.addToList(n.keys(), 0, i)
	added := make([]child, len(more))
	for j, p := range more {
		t.list = append(t.list, splitKey{suffix: p.sep})
		added[j] = p.child
	}
	t.addToList(n.keys(), i, n.keys().count())
	atEnd := i == len(n.children)-1
	n.children = slices.Insert(n.children, i+1, added...)
	return t.cutInner(k, atEnd)
}

// innerCuts is like leafCuts, but for the children of an inner node. The list holds the separators between
// the children.
func innerCuts(cuts []int, list []splitKey, offset int, atEnd bool) []int {
	n := len(list) + 1
	if n < 2*minChildren || n <= maxChildren && fits(list) {
		return cuts
	}
	m := min(max(middle(list)+1, minChildren), n-minChildren)
	if atEnd {
		m = n - minChildren
	}
	cuts = innerCuts(cuts, list[:m-1], offset, false)
	cuts = append(cuts, offset+m)
	return innerCuts(cuts, list[m:], offset+m, false)
}

// cutInner stores the separators from the working list in k's inner node, whose children must be
// complete, and splits the node if it is too large. The separator between two parts moves to the parent.
func (t *Tree) cutInner(k *child, atEnd bool) []part {
	defer t.clearList()
	n, list := k.n, t.list
	cuts := innerCuts(nil, list, 0, atEnd)
	if len(cuts) == 0 {
		n.block = pack(list)
		return nil
	}
	cuts = append(cuts, len(n.children))
	var parts []part
	from := 0
	for _, to := range cuts {
		p := &node{gen: t.gen, block: pack(list[from : to-1]), children: slices.Clone(n.children[from:to])}
		piece := part{child: child{p, 0}}
		for _, c := range p.children {
			piece.live += c.live
		}
		if from > 0 {
			up := list[from-1]
			piece.sep = make([]byte, up.len())
			up.copyRange(piece.sep, 0, up.len())
		}
		parts = append(parts, piece)
		from = to
	}
	*k = parts[0].child
	return parts[1:]
}
