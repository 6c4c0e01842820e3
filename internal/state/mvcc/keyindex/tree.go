package keyindex

import (
	"fmt"

	"keelson/internal/base"
)

// Tree is the mutable index, for use by a single writer.
type Tree struct {
	gen  uint64 // nodes of this generation may be changed in place
	root child  // n is nil while the tree is empty
	pool *scratchPool

	list  []splitKey // keys that are moved between nodes; empty between calls
	slots []slot     // their slots

	path    []int  // child indexes from the root to the leaf of the last Locate
	lookups uint64 // number of lookups and changes, to detect an invalid Cursor
}

// New returns an empty tree.
func New() *Tree { return &Tree{gen: 1, pool: &scratchPool{}} }

// Freeze returns the current tree as an immutable Root. Later writes copy the nodes that they
// change.
func (t *Tree) Freeze() Root {
	t.gen++
	return t.Peek()
}

// Peek returns a Root for the writer's own reads. Unlike Freeze, it does not force later writes to
// copy nodes. The Root is valid only until the tree changes, and only on the writer's goroutine.
func (t *Tree) Peek() Root { return Root{top: t.root, pool: t.pool} }

// Get returns the latest version of key, which may be a tombstone.
func (t *Tree) Get(key []byte) (Entry, bool) { return t.Peek().Get(key) }

// Cursor is the position of a key in the tree, or where it would be inserted. It is valid until
// the tree changes or Locate is called again.
type Cursor struct {
	// Entry is the latest version of the key, which may be a tombstone. It is only set if
	// Found is true.
	Entry Entry
	Found bool

	key []byte
	at  int    // index in the leaf
	of  uint64 // value of Tree.lookups when the cursor was created
}

// Locate looks up a key and returns a Cursor, which saves PutAt a second search.
func (t *Tree) Locate(key []byte) Cursor {
	t.lookups++
	t.path = t.path[:0]
	s := Cursor{key: key, of: t.lookups}
	n := t.root.n
	if n == nil {
		return s
	}
	for !n.leaf() {
		i := n.keys().childFor(key)
		t.path = append(t.path, i)
		n = n.children[i].n
	}
	s.at, s.Found = n.dir().search(n.body, key)
	if s.Found {
		s.Entry = n.entry(s.at)
	}
	return s
}

// Len returns the number of live keys.
func (t *Tree) Len() int64 { return t.root.live }

// Valid reports whether a Cursor is still valid.
func (t *Tree) Valid(s *Cursor) bool { return s.of != 0 && s.of == t.lookups }

// Put makes e the latest version of the key and keeps the previous version as an older version. It copies
// the key. e.Mod must be after the key's latest revision.
func (t *Tree) Put(key []byte, e Entry) {
	cursor := t.Locate(key)
	t.PutAt(&cursor, e)
}

// PutAt is like Put, but for the key at the given Cursor, which must be valid.
func (t *Tree) PutAt(cursor *Cursor, e Entry) {
	if !t.Valid(cursor) {
		panic(fmt.Sprintf("keyindex: cursor of lookup %d is used after lookup %d", cursor.of, t.lookups))
	}
	t.lookups++
	s := makeSlot(e)
	if t.root.n == nil {
		n := &node{gen: t.gen}
		n.block, n.body = packLeaf([]splitKey{{suffix: cursor.key}}, []slot{s})
		if !e.Tombstone {
			n.setLease(0, int64(e.Lease), 1)
		}
		t.root = child{n, s.live()}
		return
	}
	t.grow(t.put(&t.root, t.path, cursor, s, e.Lease))
}

// put adds a version to the subtree rooted at k, following the given path from k to the leaf. The writer must
// own the memory of k. If k's node is split, k becomes the first part and the other parts are returned.
func (t *Tree) put(k *child, path []int, cursor *Cursor, s slot, lease base.LeaseID) []part {
	if len(path) == 0 {
		return t.putLeaf(k, cursor, s, lease)
	}
	n := t.own(k)
	i := path[0]
	below := &n.children[i]
	k.live -= below.live
	more := t.put(below, path[1:], cursor, s, lease)
	k.live += below.live
	if len(more) == 0 {
		return nil
	}
	for _, p := range more {
		k.live += p.live
	}
	return t.addChildren(k, i, more)
}

func (t *Tree) putLeaf(k *child, cursor *Cursor, s slot, lease base.LeaseID) []part {
	if s.tombstone() {
		lease = 0
	}
	i := cursor.at
	if !cursor.Found {
		return t.insert(k, i, cursor.key, s, lease)
	}
	was := k.n.slot(i)
	mustFollow(was.revision(), s.revision())
	n := t.own(k)
	k.live += s.live() - was.live()
	s.setNewest(n.ensureSide().push(was.newest(), was.main, was.sub, was.tombstone()))
	n.setSlot(i, s)
	n.setLease(i, int64(lease), n.items())
	return nil
}

// insert inserts a new key i into a leaf.
func (t *Tree) insert(k *child, i int, key []byte, s slot, lease base.LeaseID) []part {
	k.live += s.live()
	n := t.ownForInsert(k, i)
	n.setLease(i, int64(lease), n.items()+1)
	if n.add(i, key, &s) {
		return nil
	}
	t.unpackLeaf(n, 0, i)
	t.list, t.slots = append(t.list, splitKey{suffix: key}), append(t.slots, s)
	t.unpackLeaf(n, i, n.items())
	return t.cutLeaf(k, i)
}

// grow adds inner nodes above a root that was split.
func (t *Tree) grow(more []part) {
	for len(more) > 0 {
		top := child{&node{gen: t.gen, children: []child{t.root}}, t.root.live}
		for _, p := range more {
			top.live += p.live
		}
		t.root = top
		more = t.addChildren(&t.root, 0, more)
	}
}
