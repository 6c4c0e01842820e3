package keyindex

import (
	"slices"
	"sort"

	"keelson/internal/base"
)

// Delete deletes the live keys in [lo, hi) in order. The result is the same as calling Put with a tombstone
// for each key, but every leaf is written only once. The end function returns the revision of each tombstone.
// Its key argument is valid only until it returns, and it must not change the tree. If the function fails,
// the current key and all later keys are not deleted.
func (t *Tree) Delete(lo, hi []byte, end func(key []byte, e Entry) (base.Revision, error)) error {
	if t.root.n == nil {
		return nil
	}
	t.lookups++
	d := deleter{t: t, tmp: t.pool.get(), end: end}
	defer t.pool.put(d.tmp)
	return d.below(&t.root, lo, hi)
}

// DeleteKeys is like Delete for a sorted list of keys. Keys that are not live are skipped.
func (t *Tree) DeleteKeys(keys []string, end func(key []byte, e Entry) (base.Revision, error)) error {
	if len(keys) == 0 {
		return nil
	}
	t.lookups++
	d := deleter{t: t, tmp: t.pool.get(), end: end}
	defer t.pool.put(d.tmp)
	return d.listed(&t.root, keys)
}

type deleter struct {
	t     *Tree
	tmp   *scratch
	end   func(key []byte, e Entry) (base.Revision, error)
	slots []slot // reusable buffer for the slots of a leaf
}

// below deletes the keys in [lo, hi) from the subtree rooted at k. The writer must own the memory of k.
func (d *deleter) below(k *child, lo, hi []byte) error {
	if k.live == 0 {
		return nil
	}
	from, to := k.n.within(lo, hi)
	if k.n.leaf() {
		which := make([]uint8, 0, maxSlots)
		for i := from; i < to; i++ {
			which = append(which, uint8(i))
		}
		return d.leaf(k, which)
	}
	n := d.t.own(k)
	for i := from; i < to; i++ {
		first, last := lo, hi
		if i > from {
			first = nil
		}
		if i < to-1 {
			last = nil
		}
		child := &n.children[i]
		k.live -= child.live
		err := d.below(child, first, last)
		k.live += child.live
		if err != nil {
			return err
		}
	}
	return nil
}

// listed is like the below method, but takes a list of keys.
func (d *deleter) listed(k *child, keys []string) error {
	if k.live == 0 {
		return nil
	}
	if k.n.leaf() {
		which := make([]uint8, 0, maxSlots)
		dir, next := k.n.dir(), 0
		for _, key := range keys {
			i, ok := next, next < dir.count() && dir.key(k.n.body, next).is(key) // the keys are often adjacent
			if !ok {
				i, ok = dir.search(k.n.body, []byte(key))
			}
			if ok {
				which, next = append(which, uint8(i)), i+1
			}
		}
		return d.leaf(k, which)
	}
	n := d.t.own(k)
	for len(keys) > 0 {
		i := n.keys().childFor([]byte(keys[0]))
		count := 1 + sort.Search(len(keys)-1, func(j int) bool { return n.keys().childFor([]byte(keys[j+1])) > i })
		child := &n.children[i]
		k.live -= child.live
		err := d.listed(child, keys[:count])
		k.live += child.live
		if err != nil {
			return err
		}
		keys = keys[count:]
	}
	return nil
}

// The index of a key within a leaf must fit in a byte.
const _ = uint8(maxSlots - 1)

// leaf deletes the live keys at the given indexes. A few deletions are stored as deltas; for more, the
// body is rewritten.
func (d *deleter) leaf(k *child, which []uint8) (err error) {
	if len(which) == 0 {
		return nil
	}
	n, live := d.t.own(k), k.live
	many := len(which) > maxDeltas/2
	if many {
		d.slots = n.slots(d.slots[:0])
	}
	keys := n.join(d.tmp, 0, 0)
	for j, at := range which {
		i := int(at)
		key := keys.key(i)
		was := keys.slot
		if was.tombstone() {
			continue
		}
		var rev base.Revision
		if rev, err = d.end(key, n.unpack(&was, i)); err != nil {
			break
		}
		mustFollow(was.revision(), rev)
		h := &n.ensureSide().history
		h.reserve(min(len(which)-j, int(k.live)))
		s := makeSlot(Entry{Mod: rev, Tombstone: true})
		s.setNewest(h.push(was.newest(), was.main, was.sub, false))
		n.setLease(i, 0, n.items())
		k.live--
		if many {
			d.slots[i] = s
		} else {
			n.setSlot(i, s)
			keys = n.join(d.tmp, 0, 0) // setSlot may have replaced the body
		}
	}
	if many && k.live < live {
		n.rewrite(d.slots)
	}
	return err
}

// reserve makes sure that the log has capacity for the given number of additional versions.
func (h *history) reserve(more int) {
	if cap(h.log)-len(h.log) < more {
		h.log = append(slices.Grow([]record(nil), len(h.log)+max(more, len(h.log)/4)), h.log...)
	}
}
