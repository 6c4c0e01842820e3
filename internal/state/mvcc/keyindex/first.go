package keyindex

// Order selects the live keys for which the numeric field named in By lies in [Min, Max], and sorts them by
// that field.
type Order struct {
	By       Number
	Min, Max int64
	Descend  bool
}

// First describes the first key in an Order.
type First struct {
	Key   []byte
	Entry Entry
	Found bool
	More  bool // the Order selects at least one more key
	Tied  bool // another key has the same number
}

// First returns the first key in [lo, hi) according to the given Order. It skips nodes whose extremes rule
// them out. This takes O(log n) if the numbers ascend with the keys, as they mostly do for the contenders
// for a lock, and O(n) at worst. It allocates no memory for the other keys.
func (r Root) First(lo, hi []byte, o Order) First {
	q := firstSearch{Order: o}
	q.below(r.top, lo, hi)
	if q.Found {
		key := q.leaf.dir().key(q.leaf.body, q.at)
		q.Key = make([]byte, key.len())
		key.copyRange(q.Key, 0, key.len())
	}
	return q.First
}

type firstSearch struct {
	Order
	First
	// The number and the position of the best key so far.
	best int64
	leaf *node
	at   int
}

// matters reports whether a number in [lowest, highest] can change the result.
func (q *firstSearch) matters(lowest, highest int64) bool {
	switch {
	case highest < q.Min || lowest > q.Max:
		return false
	case !q.More:
		return true
	case q.Descend:
		return highest >= q.best
	}
	return lowest <= q.best
}

func (q *firstSearch) below(k child, lo, hi []byte) {
	if k.live == 0 {
		return
	}
	n := k.n
	// Computing the extremes of a node at the edge of the range would mean visiting keys outside the range.
	if len(lo) == 0 && hi == nil {
		if x := n.extremesOf()[q.By]; !q.matters(x.lowest, x.highest) {
			return
		}
	}
	from, to := n.within(lo, hi)
	for step := range to - from {
		i := from + step
		if q.Descend {
			i = to - 1 - step
		}
		if n.leaf() {
			q.visit(n, i)
			continue
		}
		first, last := lo, hi
		if i > from {
			first = nil
		}
		if i < to-1 {
			last = nil
		}
		q.below(n.children[i], first, last)
	}
}

func (q *firstSearch) visit(n *node, i int) {
	e := n.entry(i)
	v := e.Number(q.By)
	if e.Tombstone || !q.matters(v, v) {
		return
	}
	q.More = q.Found
	switch {
	case q.Found && v == q.best:
		q.Tied = true
	case !q.Found || v > q.best == q.Descend:
		q.Entry, q.Found, q.Tied = e, true, false
		q.best, q.leaf, q.at = v, n, i
	}
}
