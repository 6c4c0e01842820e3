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

// Peek returns a Root for the writer's own reads. Unlike Freeze it does not make later writes
// copy nodes. It is valid only until the tree changes, and for this goroutine.
func (t *Tree) Peek() Root { return Root{top: t.root, pool: t.pool} }

// Get returns the latest version of key, which may be a tombstone.
func (t *Tree) Get(key []byte) (Entry, bool) { return t.Peek().Get(key) }

// Cursor is the position of a key in the tree, or where it would be inserted. It is valid until
// the tree changes or Locate is called again.
type Cursor struct {
	// Entry is the latest version of the key, which may be a tombstone. It is set only if
	// Found.
	Entry Entry
	Found bool

	key []byte
	at  int    // index in the leaf
	of  uint64 // Tree.lookups
}

// Locate looks up a key. PutAt then needs no second search.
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

// Put makes e the latest version of key, and the previous one an older version. It copies the
// key. e.Mod must be after the key's latest revision.
func (t *Tree) Put(key []byte, e Entry) {
	cursor := t.Locate(key)
	t.PutAt(&cursor, e)
}

// PutAt is Put for the key at a valid Cursor.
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

// put adds a version below k. The writer owns the memory of k. path leads from k to the leaf.
// If the node of k is split, k becomes the first part and put returns the others.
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
