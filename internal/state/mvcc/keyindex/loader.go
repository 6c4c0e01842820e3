package keyindex

import (
	"bytes"
	"fmt"
)

// Loader builds a tree from sorted keys. It is several times faster than Put and fills nodes
// more densely. Call Add for each key, then call Tree once.
type Loader struct {
	t      *Tree
	parts  []part // finished leaves, each with the separator before it
	last   []byte // last key of the last leaf in parts
	slots  []slot // slots of the next leaf
	side   *side  // older versions of the next leaf
	arena  []byte // keys of the next leaf, concatenated
	ends   []int
	leases []int64
}

// NewLoader returns a loader for a new tree.
func NewLoader() *Loader { return &Loader{t: New()} }

// Add appends a key with its older versions, in ascending order, and its latest version. The key must sort
// after all previous keys. Add copies its arguments.
func (l *Loader) Add(key []byte, olds []Old, latest Entry) {
	l.checkOrder(key)
	s := makeSlot(latest)
	rev := latest.Mod
	for i := len(olds) - 1; i >= 0; i-- {
		mustFollow(olds[i].Rev, rev)
		packSub(olds[i].Rev)
		rev = olds[i].Rev
	}
	if len(olds) > 0 {
		if l.side == nil {
			l.side = &side{}
		}
		s.setNewest(l.side.adopt(olds))
	}
	l.slots = append(l.slots, s)
	lease := int64(latest.Lease)
	if latest.Tombstone {
		lease = 0
	}
	l.leases = append(l.leases, lease)
	l.arena = append(l.arena, key...)
	l.ends = append(l.ends, len(l.arena))
	if len(l.ends) >= fillSlots || len(l.arena) >= loaderArena {
		l.flush()
	}
}

// checkOrder panics unless the given key sorts after the previous key.
func (l *Loader) checkOrder(key []byte) {
	prev := l.last
	switch n := len(l.ends); {
	case n > 1:
		prev = l.arena[l.ends[n-2]:]
	case n == 1:
		prev = l.arena
	case len(l.parts) == 0:
		return
	}
	if bytes.Compare(prev, key) >= 0 {
		// Panics reach the log even with --log-keys=false, so they never quote keys.
		panic(fmt.Sprintf("keyindex: a key of %d bytes does not follow the previous key of %d", len(key), len(prev)))
	}
}

// flush builds a leaf from the collected keys.
func (l *Loader) flush() {
	t := l.t
	from := 0
	for _, to := range l.ends {
		t.list = append(t.list, splitKey{suffix: l.arena[from:to]})
		from = to
	}
	var sep []byte
	if len(l.parts) > 0 {
		sep = separator(splitKey{suffix: l.last}, t.list[0])
	}
	l.last = append(l.last[:0], t.list[len(t.list)-1].suffix...)

	n := &node{gen: t.gen, side: l.side}
	for i, lease := range l.leases {
		n.setLease(i, lease, len(l.leases))
	}
	t.slots = append(t.slots, l.slots...)
	k := child{n, liveSlots(l.slots)}
	more := t.cutLeaf(&k, -1)
	l.parts = append(append(l.parts, part{sep, k}), more...)

	l.slots, l.side = l.slots[:0], nil
	l.arena, l.ends, l.leases = l.arena[:0], l.ends[:0], l.leases[:0]
}

// Append appends the keys of loader o, which must all sort after the keys of l. Loader o cannot be used
// afterward.
func (l *Loader) Append(o *Loader) {
	if len(l.ends) > 0 {
		l.flush()
	}
	if len(o.ends) > 0 {
		o.flush()
	}
	if len(o.parts) == 0 {
		return
	}
	if len(l.parts) > 0 {
		n := o.parts[0].n
		first := n.dir().key(n.body, 0)
		if last := (splitKey{suffix: l.last}); !last.below(first) {
			panic("keyindex: the appended keys do not follow the loaded keys")
		}
		o.parts[0].sep = separator(splitKey{suffix: l.last}, first)
	}
	l.parts = append(l.parts, o.parts...)
	l.last = o.last
	*o = Loader{}
}

// Tree builds the inner nodes and returns the tree. The loader cannot be used afterwards.
func (l *Loader) Tree() *Tree {
	if len(l.ends) > 0 {
		l.flush()
	}
	level := l.parts
	for len(level) > 1 {
		level = l.nextLevel(level)
	}
	if len(level) == 1 {
		l.t.root = level[0].child
	}
	t := l.t
	*l = Loader{}
	return t
}

// nextLevel builds the parents of a level, all about equally full.
func (l *Loader) nextLevel(level []part) []part {
	groups := (len(level) + fillChildren - 1) / fillChildren
	var up []part
	for g := range groups {
		group := level[g*len(level)/groups : (g+1)*len(level)/groups]
		first := group[0]
		k := child{&node{gen: l.t.gen, children: []child{first.child}}, 0}
		for _, p := range group {
			k.live += p.live
		}
		more := l.t.addChildren(&k, 0, group[1:])
		up = append(append(up, part{first.sep, k}), more...)
	}
	return up
}
