package etcddb

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
)

// pageWriter assigns page IDs in order and writes the pages.
type pageWriter struct {
	ctx  context.Context
	w    io.Writer // if nil, nothing is written
	next uint64    // the next page
	zero [pageBytes]byte
}

func pagesOf(bytes int64) uint64 { return uint64((bytes + pageBytes - 1) / pageBytes) }

// allocate assigns the next pages, enough for this many bytes. It returns ctx's error if ctx is
// canceled.
func (p *pageWriter) allocate(bytes int64) (id, pages uint64, err error) {
	id, pages = p.next, pagesOf(bytes)
	if pages > 1<<32 {
		return 0, 0, fmt.Errorf("%d bytes in a page", bytes)
	}
	p.next += pages
	return id, pages, context.Cause(p.ctx)
}

// write writes the two parts of a page, padded with zeros.
func (p *pageWriter) write(pages uint64, head, data []byte) error {
	if _, err := p.w.Write(head); err != nil {
		return err
	}
	if _, err := p.w.Write(data); err != nil {
		return err
	}
	left := int64(pages)*pageBytes - int64(len(head)+len(data))
	_, err := p.w.Write(p.zero[:left])
	return err
}

// leafPage collects the entries of a leaf.
type leafPage struct {
	keep  bool // store the entries, not only their size
	count int
	size  int64  // total size of the keys and values
	first []byte // first key
	last  []byte // last key

	head []byte // page header and entry headers; the seal method completes the offsets
	data []byte
}

// keptBytes is the largest buffer that is reused for the next leaf: a little more than the
// largest value with default settings.
const keptBytes = 2 << 20

func (l *leafPage) reset() {
	*l = leafPage{keep: l.keep, first: l.first[:0], last: l.last, head: l.head[:0], data: l.data[:0]}
	if cap(l.data) > keptBytes {
		l.data = nil
	}
}

// bytes returns the size of the page without padding.
func (l *leafPage) bytes() int64 { return pageHeaderBytes + int64(l.count)*entryBytes + l.size }

// hasSpace reports whether another entry goes into this leaf.
func (l *leafPage) hasSpace(key, value []byte) bool {
	have := l.bytes()
	with := have + entryBytes + int64(len(key)+len(value))
	capacity := int64(pagesOf(have)) * pageBytes
	return l.count == 0 || with <= capacity || have < capacity/10*9 && pagesOf(with) <= maxLeafPages
}

// ordered returns an error unless key is above all previous keys.
func (l *leafPage) ordered(key []byte) error {
	if len(l.last) > 0 && bytes.Compare(l.last, key) >= 0 {
		return fmt.Errorf("%w: %x follows %x", errOrder, clip(key), clip(l.last))
	}
	l.last = append(l.last[:0], key...)
	return nil
}

func (l *leafPage) add(flags uint32, key, value []byte) {
	if l.count == 0 {
		l.first = append(l.first[:0], key...)
	}
	if l.keep {
		if l.count == 0 {
			l.head = append(l.head[:0], make([]byte, pageHeaderBytes)...)
		}
		le := binary.LittleEndian
		l.head = le.AppendUint32(l.head, flags)
		l.head = le.AppendUint32(l.head, uint32(len(l.data)))
		l.head = le.AppendUint32(l.head, uint32(len(key)))
		l.head = le.AppendUint32(l.head, uint32(len(value)))
		l.data = append(append(l.data, key...), value...)
	}
	l.count++
	l.size += int64(len(key) + len(value))
}

// each yields the stored entries.
func (l *leafPage) each(yield func(flags uint32, key, value []byte) error) error {
	le := binary.LittleEndian
	for i := range l.count {
		h := l.head[pageHeaderBytes+i*entryBytes:]
		key := l.data[le.Uint32(h[4:]):]
		keyBytes, valueBytes := le.Uint32(h[8:]), le.Uint32(h[12:])
		if err := yield(le.Uint32(h), key[:keyBytes], key[keyBytes:keyBytes+valueBytes]); err != nil {
			return err
		}
	}
	return nil
}

// seal completes the page header and the offsets. The page is the concatenation of the two results.
func (l *leafPage) seal(id, pages uint64) (head, data []byte) {
	if l.count == 0 {
		l.head = make([]byte, pageHeaderBytes)
	}
	putPageHeader(l.head, id, flagLeaf, l.count, pages)
	le := binary.LittleEndian
	for i := range l.count { // offsets are relative to the entry's own header
		at := l.head[pageHeaderBytes+i*entryBytes+4:]
		le.PutUint32(at, le.Uint32(at)+uint32((l.count-i)*entryBytes))
	}
	return l.head, l.data
}

// treeWriter writes a tree from entries in key order.
type treeWriter struct {
	out    *pageWriter
	leaf   leafPage
	levels []branchLevel // branch pages, from the lowest level
}

func newTreeWriter(out *pageWriter) *treeWriter {
	return &treeWriter{out: out, leaf: leafPage{keep: out.w != nil}}
}

func (t *treeWriter) add(flags uint32, key, value []byte) error {
	if err := t.leaf.ordered(key); err != nil {
		return err
	}
	if !t.leaf.hasSpace(key, value) {
		if err := t.endLeaf(); err != nil {
			return err
		}
	}
	t.leaf.add(flags, key, value)
	return nil
}

func (t *treeWriter) endLeaf() error {
	id, pages, err := t.out.allocate(t.leaf.bytes())
	if err != nil {
		return err
	}
	if t.out.w != nil {
		head, data := t.leaf.seal(id, pages)
		if err := t.out.write(pages, head, data); err != nil {
			return err
		}
	}
	if err := t.addChild(0, t.leaf.first, id); err != nil {
		return err
	}
	t.leaf.reset()
	return nil
}

// finish writes the open pages and returns the root page.
func (t *treeWriter) finish() (root uint64, err error) {
	if t.leaf.count > 0 || len(t.levels) == 0 {
		if err := t.endLeaf(); err != nil {
			return 0, err
		}
	}
	for at := 0; ; at++ {
		level := &t.levels[at]
		if level.added == 1 {
			return level.children[0].page, nil
		}
		for n := level.lastPage(); n > 0; n = t.levels[at].lastPage() {
			if err := t.endBranch(at, n); err != nil {
				return 0, err
			}
		}
	}
}

// child is the reference of a branch page to another page.
type child struct {
	key  []byte // first key of the page
	page uint64
}

func (c *child) bytes() int64 { return branchEntryBytes + int64(len(c.key)) }

// branchLevel holds the children of a level's open branch page, plus up to two more. bbolt needs at least
// two children in every page, so writing a page must leave two children for the next page.
type branchLevel struct {
	children []child
	added    int64
}

// fits returns the number of children that fit in a page. A page always takes two children, even if it
// then needs overflow pages.
func (l *branchLevel) fits() int {
	size := int64(pageHeaderBytes)
	for i := range l.children {
		size += l.children[i].bytes()
		if size > pageBytes && i >= 2 {
			return i
		}
	}
	return len(l.children)
}

// lastPage returns how many children the next page takes if no more follow.
func (l *branchLevel) lastPage() int {
	n := l.fits()
	if len(l.children)-n == 1 {
		if n < 3 {
			return 3
		}
		return n - 1
	}
	return n
}

// addChild adds a page to a level of branch pages.
func (t *treeWriter) addChild(at int, key []byte, page uint64) error {
	if at == len(t.levels) {
		t.levels = append(t.levels, branchLevel{})
	}
	l := &t.levels[at]
	l.children = append(l.children, child{slices.Clone(key), page})
	l.added++
	if n := l.fits(); len(l.children)-n >= 2 {
		return t.endBranch(at, n)
	}
	return nil
}

// endBranch writes a page with the first n children of a level.
func (t *treeWriter) endBranch(at, n int) error {
	children := t.levels[at].children[:n]
	size := int64(pageHeaderBytes)
	for i := range children {
		size += children[i].bytes()
	}
	id, pages, err := t.out.allocate(size)
	if err != nil {
		return err
	}
	if t.out.w != nil {
		if err := t.out.write(pages, branchPage(id, pages, size, children), nil); err != nil {
			return err
		}
	}
	first := children[0].key
	t.levels[at].children = slices.Delete(t.levels[at].children, 0, n)
	return t.addChild(at+1, first, id)
}

func branchPage(id, pages uint64, size int64, children []child) []byte {
	b := make([]byte, size)
	putPageHeader(b, id, flagBranch, len(children), pages)
	le := binary.LittleEndian
	head, data := pageHeaderBytes, pageHeaderBytes+len(children)*branchEntryBytes
	for _, c := range children {
		le.PutUint32(b[head:], uint32(data-head))
		le.PutUint32(b[head+4:], uint32(len(c.key)))
		le.PutUint64(b[head+8:], c.page)
		head, data = head+branchEntryBytes, data+copy(b[data:], c.key)
	}
	return b
}
