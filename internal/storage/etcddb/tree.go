package etcddb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"

	"keelson/internal/base/vfs"
)

// This reader is used instead of bbolt because the file may come over the network. bbolt maps
// the file and trusts it, so a damaged page can crash the process. Here every number is checked
// before use. Memory is bounded by readahead, runBytes for a page, and the largest entry.
//
//	page      header 16: id u64 | flags u16 | count u16 | overflow u32
//	meta      magic u32 | version u32 | page size u32 | flags u32 |
//	          root: page u64, sequence u64 | freelist u64 | pages u64 |
//	          transaction u64 | FNV-64a of all this, u64
//	branch    count times: key offset u32 | key bytes u32 | page u64
//	leaf      count times: flags u32 | key offset u32 | key bytes u32 | value bytes u32
//	bucket    value of a leaf entry with flag 1: root page u64 | sequence u64,
//	          then, if the root is 0, the only page of the bucket
//
// Offsets are relative to the entry's own header. A page with overflow n continues in the next
// n pages.
const (
	pageHeaderBytes = 16
	metaBytes       = 64
	boltMagic       = 0xED0CDAED
	boltVersion     = 2

	flagBranch = 0x01
	flagLeaf   = 0x02
	flagMeta   = 0x04

	entryBytes   = 16
	bucketFlag   = 0x01
	bucketHeader = 16

	// maxDepth is higher than any tree: bbolt's branch pages have at least two children.
	maxDepth = 64
	// maxEntryBytes is larger than any request, and small enough to allocate.
	maxEntryBytes = 1 << 30
	runBytes      = 1 << 20
)

// ErrFormat means that the file is not a valid database.
var ErrFormat = errors.New("damaged database file")

func broken(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrFormat, fmt.Sprintf(format, args...))
}

// boltFile is an open database.
type boltFile struct {
	f        vfs.File
	pageSize int64
	pages    uint64 // number of pages
	root     uint64 // page of the root bucket, which has the other buckets
}

// openBolt reads the newest valid meta page. size is the length of the database.
func openBolt(f vfs.File, size int64) (*boltFile, error) {
	b := &boltFile{f: f}
	newest, found := uint64(0), false
	// The offset of the second meta page is the page size, which is recorded in the first meta page. If
	// the first page is damaged, the usual page sizes are tried.
	at := []int64{0}
	for i := 0; i < len(at) && i < 16; i++ {
		m, err := readMeta(f, at[i], size)
		if err != nil {
			return nil, err
		}
		if m == nil {
			if at[i] == 0 {
				for n := int64(1 << 10); n <= 1<<16; n <<= 1 {
					at = append(at, n)
				}
			}
			continue
		}
		if at[i] == 0 {
			at = append(at, m.pageSize)
		}
		if !found || m.txid > newest {
			newest, found = m.txid, true
			b.pageSize, b.pages, b.root = m.pageSize, m.pages, m.root
		}
	}
	if !found {
		return nil, ErrNoDatabase
	}
	if b.pages > uint64(size/b.pageSize) || b.root >= b.pages {
		return nil, broken("it says it has %d pages of %d bytes, and is %d bytes long", b.pages, b.pageSize, size)
	}
	return b, nil
}

type boltMeta struct {
	pageSize          int64
	root, pages, txid uint64
}

// readMeta reads the meta page at an offset. It returns nil if there is no valid one.
func readMeta(f vfs.File, off, size int64) (*boltMeta, error) {
	var p [pageHeaderBytes + metaBytes]byte
	if off+int64(len(p)) > size {
		return nil, nil
	}
	if _, err := f.ReadAt(p[:], off); err != nil {
		return nil, err
	}
	m := p[pageHeaderBytes:]
	sum := fnv.New64a()
	sum.Write(m[:metaBytes-8])
	le := binary.LittleEndian
	pageSize := int64(le.Uint32(m[8:]))
	if le.Uint16(p[8:])&flagMeta == 0 || le.Uint32(m) != boltMagic || le.Uint32(m[4:]) != boltVersion ||
		le.Uint64(m[56:]) != sum.Sum64() || pageSize < 512 || pageSize > 1<<16 || pageSize&(pageSize-1) != 0 {
		return nil, nil
	}
	return &boltMeta{pageSize: pageSize, root: le.Uint64(m[16:]), pages: le.Uint64(m[40:]), txid: le.Uint64(m[48:])}, nil
}

// entry is an entry of a leaf. It is valid until yield returns.
type entry struct {
	flags      uint32
	key, value []byte
}

// walk yields the leaf entries of a tree in key order.
type walk struct {
	b     *boltFile
	f     io.ReaderAt // the file, read ahead
	yield func(e entry) (more bool, err error)
	left  uint64 // pages left to visit, to detect cycles
	last  []byte // the previous key, to check the order
	some  bool
	bufs  [maxDepth][]byte
}

// tree yields the entries of the tree with this root page.
func (b *boltFile) tree(root uint64, yield func(entry) (bool, error)) error {
	w := &walk{b: b, f: &aheadReader{f: b.f}, yield: yield, left: b.pages}
	_, err := w.page(root, 0)
	return err
}

func (w *walk) page(id uint64, depth int) (more bool, err error) {
	if depth == maxDepth || w.left == 0 {
		return false, broken("its tree goes round in circles")
	}
	w.left--
	p, err := w.b.load(w.f, id, &w.bufs[depth])
	if err != nil {
		return false, err
	}
	return w.entries(p, depth)
}

// entries visits the entries of a page.
func (w *walk) entries(p *page, depth int) (more bool, err error) {
	le := binary.LittleEndian
	for i := range p.count {
		h := p.head[i*entryBytes:]
		at := int64(pageHeaderBytes + i*entryBytes)
		if p.branch {
			more, err := w.page(le.Uint64(h[8:]), depth+1)
			if !more || err != nil {
				return false, err
			}
			continue
		}
		pos, keyLen, valueLen := int64(le.Uint32(h[4:])), int64(le.Uint32(h[8:])), int64(le.Uint32(h[12:]))
		if keyLen > maxEntryBytes || valueLen > maxEntryBytes {
			return false, broken("an entry of %d and %d bytes", keyLen, valueLen)
		}
		b, err := p.bytes(at+pos, keyLen+valueLen)
		if err != nil {
			return false, err
		}
		e := entry{flags: le.Uint32(h), key: b[:keyLen:keyLen], value: b[keyLen:]}
		if w.some && bytes.Compare(w.last, e.key) >= 0 {
			return false, broken("key %x follows %x", clip(e.key), clip(w.last))
		}
		w.last, w.some = append(w.last[:0], e.key...), true
		if more, err := w.yield(e); !more || err != nil {
			return false, err
		}
	}
	return true, nil
}

// clip shortens a key for error texts.
func clip(b []byte) []byte { return b[:min(len(b), 32)] }

// page is a page with its overflow pages.
type page struct {
	branch bool
	count  int
	head   []byte // the headers of the entries
	data   []byte // the loaded part, from the page header on
	size   int64  // size of the page, including its overflow pages
	off    int64  // offset of the page in the file
	f      io.ReaderAt
}

// load reads a page into buf, which is reused. If the page is larger than runBytes, it reads
// the entry headers only.
func (b *boltFile) load(f io.ReaderAt, id uint64, buf *[]byte) (*page, error) {
	if id < 2 || id >= b.pages {
		return nil, broken("page %d of %d", id, b.pages)
	}
	p := &page{f: f, off: int64(id) * b.pageSize}
	if err := p.fill(buf, b.pageSize); err != nil {
		return nil, err
	}
	overflow := uint64(binary.LittleEndian.Uint32(p.data[12:]))
	if overflow >= b.pages-id {
		return nil, broken("page %d goes on for %d pages", id, overflow)
	}
	p.size = int64(overflow+1) * b.pageSize
	if got := binary.LittleEndian.Uint64(p.data); got != id {
		return nil, broken("page %d says it is page %d", id, got)
	}
	if err := p.header(); err != nil {
		return nil, err
	}
	need := int64(pageHeaderBytes + p.count*entryBytes)
	if need > p.size {
		return nil, broken("page %d has %d entries", id, p.count)
	}
	if p.size <= runBytes {
		need = p.size
	}
	if need > int64(len(p.data)) {
		if err := p.fill(buf, need); err != nil {
			return nil, err
		}
	}
	p.head = p.data[pageHeaderBytes:]
	return p, nil
}

// fill reads the first n bytes of the page.
func (p *page) fill(buf *[]byte, n int64) error {
	if int64(cap(*buf)) < n {
		*buf = make([]byte, n)
	}
	p.data = (*buf)[:n]
	if _, err := p.f.ReadAt(p.data, p.off); err != nil {
		if errors.Is(err, io.EOF) {
			return broken("it ends inside the page at byte %d", p.off)
		}
		return err
	}
	return nil
}

// header decodes flags and count.
func (p *page) header() error {
	flags := binary.LittleEndian.Uint16(p.data[8:])
	p.count = int(binary.LittleEndian.Uint16(p.data[10:]))
	p.branch = flags&flagBranch != 0
	if p.branch == (flags&flagLeaf != 0) {
		return broken("the page at byte %d has flags %#x", p.off, flags)
	}
	return nil
}

// bytes returns n bytes at an offset in the page. It reads them from the file if they are not
// loaded.
func (p *page) bytes(at, n int64) ([]byte, error) {
	if at < pageHeaderBytes || at > p.size || n > p.size-at {
		return nil, broken("an entry of %d bytes at byte %d of a page of %d", n, at, p.size)
	}
	if at+n <= int64(len(p.data)) {
		return p.data[at : at+n : at+n], nil
	}
	b := make([]byte, n)
	if _, err := p.f.ReadAt(b, p.off+at); err != nil {
		return nil, err
	}
	return b, nil
}

// bucket yields the entries of a bucket, given its value in the root bucket. Nested buckets are
// an error: etcd has none.
func (b *boltFile) bucket(value []byte, yield func(entry) (bool, error)) error {
	if len(value) < bucketHeader {
		return broken("a bucket of %d bytes", len(value))
	}
	flat := func(e entry) (bool, error) {
		if e.flags&bucketFlag != 0 {
			return false, broken("bucket %q inside a bucket", clip(e.key))
		}
		return yield(e)
	}
	if root := binary.LittleEndian.Uint64(value); root != 0 {
		return b.tree(root, flat)
	}
	data := value[bucketHeader:]
	if len(data) < pageHeaderBytes {
		return broken("a bucket page of %d bytes", len(data))
	}
	p := &page{data: data, size: int64(len(data)), f: b.f}
	if err := p.header(); err != nil {
		return err
	}
	if p.branch || pageHeaderBytes+p.count*entryBytes > len(data) {
		return broken("a bucket page with %d entries", p.count)
	}
	p.head = data[pageHeaderBytes:]
	w := &walk{b: b, yield: flat, left: b.pages}
	_, err := w.entries(p, 0)
	return err
}
