package etcddb

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
)

// A database is written from start to end to a stream:
//
//	page 0, 1   meta: the root page and the number of pages; both are equal
//	page 2      freelist, empty
//	page 3 ...  the buckets in name order, including "key", which holds the records
//	            leaf leaf ... branch leaf ... branch branch
//	... last    the tree of the root bucket, its root page at the end
//
// bbolt allows any order of pages, so a branch page can follow its children. Only one open
// branch page per level is in memory. But the meta pages come first and need the root and the
// number of pages. So a first pass computes the same layout without writing. Using bbolt with a
// temporary file instead took 7 seconds of CPU time per gigabyte and as much disk space
// as the file (docs/internals/adr/0004).
//
// pageBytes is bbolt's usual page size; it can read any. An entry that does not fit starts a
// new leaf if the current one is nine tenths full. Otherwise the leaf gets overflow pages, up
// to maxLeafPages. With 4 KiB values, a leaf spans ten pages and is 92% full, whereas bbolt
// needs three pages for every two values.
const (
	pageBytes    = 4 << 10
	maxLeafPages = 16

	flagFreelist  = 0x10
	freelistPage  = 2
	firstTreePage = 3

	branchEntryBytes = 16
	// maxInlineBytes is bbolt's limit for an inline bucket, which is stored inside its entry in the root bucket.
	maxInlineBytes = pageBytes / 4
	maxKeyBytes    = 32 << 10 // bbolt's limit
)

// Plan is the layout of a file. Its memory does not grow with the number of records.
type Plan struct {
	c     *Content
	pages uint64
	root  uint64
}

// NewPlan reads all of the content once. It returns ctx's error if ctx is canceled.
func NewPlan(ctx context.Context, c *Content) (*Plan, error) {
	p := &Plan{c: c}
	var err error
	if p.root, p.pages, err = layOut(ctx, c, nil); err != nil {
		return nil, fmt.Errorf("plan database file: %w", err)
	}
	return p, nil
}

// Bytes returns the length of the file.
func (p *Plan) Bytes() int64 { return int64(p.pages) * pageBytes }

// Write reads the content again and writes the file to w. The writes may be of any length, so w should be
// buffered. Memory use is bounded by a constant plus the largest record. If an error occurs or ctx is
// canceled, the file is only partly written.
func (p *Plan) Write(ctx context.Context, w io.Writer) error {
	if err := p.write(ctx, w); err != nil {
		return fmt.Errorf("write database file: %w", err)
	}
	return nil
}

func (p *Plan) write(ctx context.Context, w io.Writer) error {
	for id := range uint64(2) {
		if _, err := w.Write(p.metaPage(id)); err != nil {
			return err
		}
	}
	var free [pageBytes]byte
	putPageHeader(free[:], freelistPage, flagFreelist, 0, 1)
	if _, err := w.Write(free[:]); err != nil {
		return err
	}
	root, pages, err := layOut(ctx, p.c, w)
	if err == nil && (root != p.root || pages != p.pages) {
		err = fmt.Errorf("the content has changed: root page %d and %d pages, but the plan has %d and %d",
			root, pages, p.root, p.pages)
	}
	return err
}

// metaPage returns one of the two meta pages, with the same transaction ID as in a new bbolt
// database.
func (p *Plan) metaPage(id uint64) []byte {
	le := binary.LittleEndian
	b := make([]byte, pageBytes)
	putPageHeader(b, id, flagMeta, 0, 1)
	m := b[pageHeaderBytes:]
	le.PutUint32(m, boltMagic)
	le.PutUint32(m[4:], boltVersion)
	le.PutUint32(m[8:], pageBytes)
	le.PutUint64(m[16:], p.root)
	le.PutUint64(m[32:], freelistPage)
	le.PutUint64(m[40:], p.pages)
	le.PutUint64(m[48:], id)
	sum := fnv.New64a()
	sum.Write(m[:metaBytes-8])
	le.PutUint64(m[metaBytes-8:], sum.Sum64())
	return b
}

func putPageHeader(b []byte, id uint64, flags uint16, count int, pages uint64) {
	le := binary.LittleEndian
	le.PutUint64(b, id)
	le.PutUint16(b[8:], flags)
	le.PutUint16(b[10:], uint16(count))
	le.PutUint32(b[12:], uint32(pages-1))
}

// layOut computes the layout of all buckets, and writes the pages if w is not nil.
func layOut(ctx context.Context, c *Content, w io.Writer) (root, pages uint64, err error) {
	buckets, err := c.buckets()
	if err != nil {
		return 0, 0, err
	}
	out := &pageWriter{ctx: ctx, w: w, next: firstTreePage}
	names := newTreeWriter(out)
	for _, b := range buckets {
		value, err := writeBucket(out, b)
		if err != nil {
			return 0, 0, fmt.Errorf("bucket %s: %w", b.name, err)
		}
		if err := names.add(bucketFlag, []byte(b.name), value); err != nil {
			return 0, 0, err
		}
	}
	if root, err = names.finish(); err != nil {
		return 0, 0, err
	}
	return root, out.next, nil
}

// writeBucket returns the value of the bucket's entry: its root page, or the whole bucket.
func writeBucket(out *pageWriter, b bucket) ([]byte, error) {
	var (
		inline = leafPage{keep: true}
		tree   *treeWriter
		put    func(key, value []byte) error
	)
	put = func(key, value []byte) error {
		if len(key) == 0 || len(key) > maxKeyBytes {
			return fmt.Errorf("a key of %d bytes", len(key))
		}
		if tree == nil && inline.bytes()+entryBytes+int64(len(key)+len(value)) <= maxInlineBytes {
			inline.add(0, key, value)
			return inline.ordered(key)
		}
		if tree == nil {
			tree = newTreeWriter(out)
			if err := inline.each(tree.add); err != nil {
				return err
			}
		}
		return tree.add(0, key, value)
	}
	if err := b.each(put); err != nil {
		return nil, err
	}
	value := make([]byte, bucketHeader, bucketHeader+maxInlineBytes)
	if tree == nil {
		head, data := inline.seal(0, 1)
		return append(append(value, head...), data...), nil
	}
	root, err := tree.finish()
	binary.LittleEndian.PutUint64(value, root)
	return value, err
}

var errOrder = errors.New("keys do not ascend")
