package mvcc

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"keelson/internal/base/vfs"
	"keelson/internal/state/mvcc/keyindex"
)

// Image is a point-in-time copy of the index that can be written to a file. It references no files,
// but keeps index nodes in memory that have since been replaced.
type Image struct {
	root keyindex.Root
	info IndexInfo
}

// Image returns the index as of the last Publish. It returns false while a compaction is unfinished,
// because the file could not record which versions have been dropped so far. Only the applier may
// call it, between batches.
func (s *Store) Image() (im Image, ok bool) {
	s.mustBeBetweenBatches("Image")
	if s.finished != s.compactRev || s.dirty {
		return Image{}, false
	}
	v := s.view.Load()
	return Image{root: v.root, info: IndexInfo{Revision: s.rev, CompactRev: s.compactRev, Origin: s.log.Origin()}}, true
}

// Revision returns the store's revision when the image was taken.
func (im Image) Revision() int64 { return im.info.Revision }

// Origin returns the revision log's origin when the image was taken.
func (im Image) Origin() uint32 { return im.info.Origin }

// indexPiece is the size of one write.
const indexPiece = 256 << 10

// Write writes the image to a temporary file, syncs and renames it, and returns its length.
// After each write it calls the pace function, which may block and can abort the write by returning an error.
// After any error the previous file is unchanged. Write buffers only one piece and the block table. Any
// goroutine may call it.
func (im Image) Write(fsys vfs.FS, name string, pace func(bytes int) error) (size int64, err error) {
	f, err := fsys.Create(name + ".tmp")
	if err != nil {
		return 0, fmt.Errorf("index file: %w", err)
	}
	w := indexWriter{file: f, enc: blockEncoder{info: im.info}, pace: pace}
	if err := vfs.Replace(fsys, f, name, w.write(im.root)); err != nil {
		return 0, fmt.Errorf("index file: %w", err)
	}
	return w.off, nil
}

// indexWriter writes one file from start to end.
type indexWriter struct {
	file   vfs.File
	pace   func(int) error
	enc    blockEncoder
	off    int64  // file offset of buf
	buf    []byte // data that has not been written yet
	table  []byte
	blocks int
}

func (w *indexWriter) write(root keyindex.Root) (err error) {
	header := appendIndexHeader(nil, w.enc.info)
	w.buf = append(make([]byte, 0, indexPiece+2*indexBlockBytes), header...)
	root.ScanAll(nil, nil, func(key []byte, olds []keyindex.Old, latest Entry) bool {
		if w.enc.add(key, olds, latest) {
			w.endBlock()
			if len(w.buf) >= indexPiece {
				err = w.flush()
			}
		}
		return err == nil
	})
	if err != nil {
		return err
	}
	w.endBlock()
	tableAt := w.off + int64(len(w.buf))
	w.buf = append(w.buf, w.table...)
	w.buf = appendIndexFooter(w.buf, w.enc.info, header, w.table, w.blocks, tableAt)
	return w.flush()
}

// blockEncoder encodes entries in key order. Its info field counts the entries in the finished blocks.
type blockEncoder struct {
	info  IndexInfo
	block indexBlock // the current block
	last  []byte     // the last key in the current block
}

// add appends an entry, and reports whether the block is full.
func (enc *blockEncoder) add(key []byte, olds []keyindex.Old, e Entry) bool {
	b := &enc.block
	if b.keys == 0 {
		b.first = bytes.Clone(key)
	}
	b.keys++
	b.versions += int64(len(olds)) + 1
	b.data = appendIndexEntry(b.data, enc.info.Revision, common(enc.last, key), key, olds, e)
	enc.last = append(enc.last[:0], key...)
	return len(b.data) >= indexBlockBytes
}

// endBlock returns the current block and starts a new block. The returned data is valid until the next call to add.
func (enc *blockEncoder) endBlock() indexBlock {
	b := enc.block
	b.bytes, b.sum = int64(len(b.data)), crc32.Checksum(b.data, castagnoli)
	enc.info.Keys += b.keys
	enc.info.Versions += b.versions
	enc.block, enc.last = indexBlock{data: b.data[:0]}, enc.last[:0]
	return b
}

// appendIndexEntry appends the entry for a key. The shared argument is the length of the prefix that the key
// has in common with the previous key. The latest main revision is stored as a distance from the file's
// revision, and older revisions are stored as distances from the latest revision.
func appendIndexEntry(b []byte, rev int64, shared int, key []byte, olds []keyindex.Old, e Entry) []byte {
	flagsAt := len(b)
	b = append(b, 0)
	b = binary.AppendUvarint(b, uint64(shared))
	b = binary.AppendUvarint(b, uint64(len(key)-shared))
	b = append(b, key[shared:]...)
	b = binary.AppendUvarint(b, uint64(rev-e.Mod.Main))
	var flags byte
	if e.Mod.Sub != 0 {
		flags |= indexSub
		b = binary.AppendUvarint(b, uint64(e.Mod.Sub))
	}
	if e.Tombstone {
		flags |= indexTombstone
	} else {
		if e.Create != e.Mod.Main {
			flags |= indexCreate
			b = binary.AppendUvarint(b, uint64(e.Mod.Main-e.Create))
		}
		if e.Version != 1 {
			flags |= indexPuts
			b = binary.AppendUvarint(b, uint64(e.Version))
		}
		if e.Lease != 0 {
			flags |= indexLease
			b = binary.AppendUvarint(b, uint64(e.Lease))
		}
	}
	if len(olds) > 0 {
		flags |= indexOlds
		b = binary.AppendUvarint(b, uint64(len(olds)))
		for i := range olds {
			v := uint64(e.Mod.Main-olds[i].Rev.Main) << 1
			if olds[i].Tombstone {
				v |= 1
			}
			b = binary.AppendUvarint(b, v)
			b = binary.AppendUvarint(b, uint64(olds[i].Rev.Sub))
		}
	}
	b[flagsAt] = flags
	return b
}

// endBlock adds the current block to the buffer and the table.
func (w *indexWriter) endBlock() {
	if b := w.enc.endBlock(); b.keys > 0 {
		w.buf = append(w.buf, b.data...)
		w.table = appendIndexRow(w.table, &b)
		w.blocks++
	}
}

// flush writes the buffer and starts its writeback, so that the sync at the end is short.
func (w *indexWriter) flush() error {
	n := len(w.buf)
	if _, err := w.file.WriteAt(w.buf, w.off); err != nil {
		return err
	}
	vfs.StartWriteback(w.file, w.off, int64(n))
	w.off += int64(n)
	w.buf = w.buf[:0]
	return w.pace(n)
}
