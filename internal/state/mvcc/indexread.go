package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"sort"

	"keelson/internal/base"
	"keelson/internal/base/decode"
	"keelson/internal/base/vfs"
	"keelson/internal/state/mvcc/keyindex"
)

// indexReader yields the entries of an index file within a range of keys. After the next method returns
// false, the err field holds the error, or nil if the reader simply reached the end.
type indexReader struct {
	x        *indexFile
	lo, hi   []byte // nil means unbounded
	block    int    // the next block
	began    bool   // whether the key field holds the last key of the previous block
	buf      []byte // content of the current block
	c        decode.Cursor
	left     int64 // entries left in the block
	versions int64 // versions left in the block

	key    []byte
	olds   []keyindex.Old
	latest Entry
	err    error
}

// reader returns a reader for the keys in [lo, hi).
func (x *indexFile) reader(lo, hi []byte) *indexReader {
	r := &indexReader{x: x, lo: lo, hi: hi}
	if lo != nil {
		above := sort.Search(len(x.blocks), func(i int) bool { return bytes.Compare(x.blocks[i].first, lo) > 0 })
		r.block = max(above-1, 0)
	}
	return r
}

// next decodes the next entry. The key and olds fields are valid until the following call.
func (r *indexReader) next() bool {
	for {
		if r.left == 0 {
			if !r.nextBlock() {
				return false
			}
		}
		if !r.entry() {
			return r.fail(r.x.damage(r.block-1, errIndexFile))
		}
		if r.lo != nil {
			if bytes.Compare(r.key, r.lo) < 0 {
				continue
			}
			r.lo = nil
		}
		if r.hi != nil && bytes.Compare(r.key, r.hi) >= 0 {
			r.block, r.left = len(r.x.blocks), 0
			return false
		}
		if live := r.x.live; live != nil {
			if !live(r.latest.Mod) { // a compaction drops the oldest versions first
				continue
			}
			r.olds = slices.DeleteFunc(r.olds, func(o keyindex.Old) bool { return !live(o.Rev) })
		}
		return true
	}
}

func (r *indexReader) fail(err error) bool {
	r.err, r.block, r.left = err, len(r.x.blocks), 0
	return false
}

// damage adds the position of the block to err.
func (x *indexFile) damage(block int, err error) error {
	return fmt.Errorf("block %d at %d: %w", block, x.blocks[block].offset, err)
}

// nextBlock reads and checks the next block.
func (r *indexReader) nextBlock() bool {
	if r.block == len(r.x.blocks) {
		return false
	}
	k := &r.x.blocks[r.block]
	b := k.data
	if b == nil {
		if int64(cap(r.buf)) < k.bytes {
			r.buf = make([]byte, k.bytes+indexBlockBytes/8)
		}
		b = r.buf[:k.bytes]
		if n, err := r.x.file.ReadAt(b, k.offset); n < len(b) {
			return r.fail(r.x.damage(r.block, err))
		}
	}
	if crc32.Checksum(b, castagnoli) != k.sum {
		return r.fail(r.x.damage(r.block, errors.New("checksum does not match")))
	}
	r.c, r.left, r.versions = decode.Cursor{B: b}, k.keys, k.versions
	if r.began && bytes.Compare(r.key, k.first) >= 0 {
		return r.fail(r.x.damage(r.block, errIndexFile))
	}
	r.began = true
	r.block++
	return true
}

// entry decodes the next entry of the block. It returns false unless keys and versions ascend
// and the revisions are valid.
func (r *indexReader) entry() bool {
	c := &r.c
	if len(c.B) < minIndexEntry {
		return false
	}
	flags := c.Byte()
	shared, n := c.Uvarint(), c.Uvarint()
	if flags&^indexFlags != 0 || n > uint64(len(c.B)) || !r.ascends(shared, c.B[:n]) {
		return false
	}
	r.key = append(r.key[:shared], c.B[:n]...)
	c.B = c.B[n:]
	main := r.x.Revision - c.Number()
	e := Entry{Mod: base.Revision{Main: main}, Create: main, Version: 1}
	if flags&indexSub != 0 {
		e.Mod.Sub = c.Number()
	}
	if flags&indexCreate != 0 {
		e.Create = main - int64(c.Uvarint()) // any number is valid, as in the log
	}
	if flags&indexPuts != 0 {
		e.Version = int64(c.Uvarint())
	}
	if flags&indexLease != 0 {
		e.Lease = base.LeaseID(c.Uvarint())
	}
	if flags&indexTombstone != 0 {
		if flags&(indexCreate|indexPuts|indexLease) != 0 {
			return false
		}
		e.Create, e.Version, e.Tombstone = 0, 0, true
	}
	r.latest, r.olds = e, r.olds[:0]
	if flags&indexOlds != 0 && !r.readOlds() {
		return false
	}
	r.left--
	r.versions -= int64(len(r.olds)) + 1
	if r.left == 0 && (r.versions != 0 || len(c.B) != 0) {
		return false
	}
	return !c.Bad && main >= 1 && e.Mod.Sub <= math.MaxUint32
}

// ascends reports whether a key sorts after the previous key. The shared argument is the length of their
// common prefix. The first key of a block has no shared prefix, and nextBlock has already checked its order.
func (r *indexReader) ascends(shared uint64, suffix []byte) bool {
	if r.left == r.x.blocks[r.block-1].keys {
		return shared == 0 && bytes.Equal(suffix, r.x.blocks[r.block-1].first)
	}
	switch {
	case shared > uint64(len(r.key)) || len(suffix) == 0:
		return false
	case shared == uint64(len(r.key)):
		return true
	}
	return suffix[0] > r.key[shared]
}

// readOlds decodes the older versions of the entry.
func (r *indexReader) readOlds() bool {
	c := &r.c
	n := c.Number()
	if n < 1 || n > int64(len(c.B)/2) {
		return false
	}
	var before base.Revision
	for range n {
		v, sub := c.Uvarint(), c.Number()
		o := keyindex.Old{Rev: base.Revision{Main: r.latest.Mod.Main - int64(v>>1), Sub: sub}, Tombstone: v&1 != 0}
		if o.Rev.Main < 1 || sub > math.MaxUint32 || !before.Less(o.Rev) {
			return false
		}
		before = o.Rev
		r.olds = append(r.olds, o)
	}
	return before.Less(r.latest.Mod)
}

// WalkIndexFile yields every entry of an index file in order, and returns the file's header and
// footer. The key and olds slices are valid until yield returns. If yield returns an error, the walk stops.
func WalkIndexFile(
	fsys vfs.FS,
	name string,
	yield func(key []byte, olds []keyindex.Old, latest Entry) error,
) (IndexInfo, error) {
	x, err := openIndexFile(fsys, name)
	if err != nil {
		return IndexInfo{}, fmt.Errorf("index file %s: %w", name, err)
	}
	r := x.reader(nil, nil)
	for err == nil && r.next() {
		err = yield(r.key, r.olds, r.latest)
	}
	if r.err != nil {
		err = fmt.Errorf("index file %s: %w", name, r.err)
	}
	return x.IndexInfo, errors.Join(err, x.close())
}
