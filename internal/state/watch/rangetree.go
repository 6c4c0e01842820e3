package watch

import "cmp"

// rangeTree holds watchers of key ranges: an AVL tree ordered by (lo, hi). Each node has the
// greatest hi of its subtree, so the ranges that contain a key are found in O(log n + hits).
// Watchers of the same range share a node. An empty hi is unbounded.
//
//	        [c,k) max=z
//	       /           \
//	[a,e) max=e      [f,z) max=z      Search for "m": the left half ends at e and is skipped.
type rangeTree struct {
	root *rangeNode
}

type rangeNode struct {
	lo, hi      string
	max         string // greatest hi in this subtree; "" = unbounded
	left, right *rangeNode
	members     groups
	height      int32
}

// compareEnds compares two upper bounds. An empty bound means unbounded, so it sorts last.
func compareEnds(a, b string) int {
	switch {
	case a == b:
		return 0
	case a == "":
		return 1
	case b == "":
		return -1
	}
	return cmp.Compare(a, b)
}

// isBelow reports whether the key lies below the given upper bound.
func isBelow(key []byte, end string) bool { return end == "" || string(key) < end }

func compareRanges(alo, ahi, blo, bhi string) int {
	if c := cmp.Compare(alo, blo); c != 0 {
		return c
	}
	return compareEnds(ahi, bhi)
}

// node returns the node for [lo, hi), creating it if necessary.
func (t *rangeTree) node(lo, hi string) *rangeNode {
	if n := t.find(lo, hi); n != nil {
		return n
	}
	found := &rangeNode{lo: lo, hi: hi, max: hi, height: 1}
	t.root = insertRange(t.root, found)
	return found
}

// find returns the node for [lo, hi), or nil if there is none.
func (t *rangeTree) find(lo, hi string) *rangeNode {
	n := t.root
	for n != nil {
		c := compareRanges(lo, hi, n.lo, n.hi)
		switch {
		case c == 0:
			return n
		case c < 0:
			n = n.left
		default:
			n = n.right
		}
	}
	return nil
}

// insertRange inserts a new node below n.
func insertRange(n, added *rangeNode) *rangeNode {
	switch {
	case n == nil:
		return added
	case compareRanges(added.lo, added.hi, n.lo, n.hi) < 0:
		n.left = insertRange(n.left, added)
	default:
		n.right = insertRange(n.right, added)
	}
	return n.balance()
}

// remove removes the node of [lo, hi). Nodes are relinked, not copied, because watchers refer to
// their groups.
func (t *rangeTree) remove(lo, hi string) {
	t.root = removeRange(t.root, lo, hi)
}

func removeRange(n *rangeNode, lo, hi string) *rangeNode {
	if n == nil {
		return nil
	}
	switch c := compareRanges(lo, hi, n.lo, n.hi); {
	case c < 0:
		n.left = removeRange(n.left, lo, hi)
	case c > 0:
		n.right = removeRange(n.right, lo, hi)
	case n.left == nil:
		return n.right
	case n.right == nil:
		return n.left
	default:
		rest, first := cutFirst(n.right)
		first.left, first.right = n.left, rest
		n = first
	}
	return n.balance()
}

// cutFirst removes the leftmost node from the subtree rooted at n. It returns the remaining subtree and that node.
func cutFirst(n *rangeNode) (rest, first *rangeNode) {
	if n.left == nil {
		return n.right, n
	}
	n.left, first = cutFirst(n.left)
	return n.balance(), first
}

func (n *rangeNode) heightOf() int32 {
	if n == nil {
		return 0
	}
	return n.height
}

// refresh recomputes n.height and n.max.
func (n *rangeNode) refresh() {
	n.height = 1 + max(n.left.heightOf(), n.right.heightOf())
	n.max = n.hi
	if n.left != nil && compareEnds(n.left.max, n.max) > 0 {
		n.max = n.left.max
	}
	if n.right != nil && compareEnds(n.right.max, n.max) > 0 {
		n.max = n.right.max
	}
}

func (n *rangeNode) balance() *rangeNode {
	n.refresh()
	switch n.left.heightOf() - n.right.heightOf() {
	case 2:
		if n.left.left.heightOf() < n.left.right.heightOf() {
			n.left = n.left.rotateLeft()
		}
		return n.rotateRight()
	case -2:
		if n.right.right.heightOf() < n.right.left.heightOf() {
			n.right = n.right.rotateRight()
		}
		return n.rotateLeft()
	}
	return n
}

func (n *rangeNode) rotateLeft() *rangeNode {
	top := n.right
	n.right, top.left = top.left, n
	n.refresh()
	top.refresh()
	return top
}

func (n *rangeNode) rotateRight() *rangeNode {
	top := n.left
	n.left, top.right = top.right, n
	n.refresh()
	top.refresh()
	return top
}

// appendMatches appends the groups whose range contains key.
func (n *rangeNode) appendMatches(dst []*group, key []byte) []*group {
	for n != nil && isBelow(key, n.max) {
		dst = n.left.appendMatches(dst, key)
		if string(key) < n.lo {
			return dst // all ranges to the right begin later
		}
		if isBelow(key, n.hi) {
			dst = n.members.appendTo(dst)
		}
		n = n.right
	}
	return dst
}
