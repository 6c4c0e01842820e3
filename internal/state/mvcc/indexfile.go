package mvcc

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"keelson/internal/base"
	"keelson/internal/base/decode"
	"keelson/internal/base/vfs"
)

// An index file holds the key index at one revision, in key order. It lets startup load leaves
// directly instead of sorting the keys of all sidecars. See docs/reference/format/index.md:
//
//	header | blocks, each with entries | table of the blocks | footer
//
// It contains nothing that the revision log does not. If it is missing, damaged or belongs to another
// history, the next startup merely takes longer.
const (
	// IndexFileName is the file's name in the directory of the checkpoints.
	IndexFileName = "keys.index"

	indexMagic       = "KEELINDX"
	indexVersion     = 1
	indexHeaderBytes = 40
	indexFooterBytes = 40

	// indexBlockBytes is the size at which a block ends. A block is checked and decoded as a
	// whole. With this size, the block table takes up about a thousandth of the file.
	indexBlockBytes = 64 << 10
	// minIndexEntry is the size of the smallest entry: flags, shared, suffix, main.
	minIndexEntry = 4
)

// These are the flags of an entry. A field whose flag is not set has its default value.
const (
	indexTombstone = 1 << iota
	indexSub       // the subrevision is present (default 0)
	indexCreate    // the create revision is present (default: the main revision)
	indexPuts      // the version is present (default 1)
	indexLease     // the lease is present (default: none)
	indexOlds      // older versions are present (default: none)
	indexFlags     = 1<<iota - 1
)

// IndexInfo is the header and footer of an index file.
type IndexInfo struct {
	// Revision is the store's revision at the time of writing. Records above it are not in the
	// file.
	Revision int64
	// CompactRev is the last compaction at the time of writing. No compaction was in progress then.
	CompactRev int64
	// Origin identifies the revision log; see revlog.Log.Origin.
	Origin uint32
	Keys   int64
	// Versions is the number of versions of all keys.
	Versions int64
}

// indexBlock is a row of the block table.
type indexBlock struct {
	offset   int64
	bytes    int64
	keys     int64
	versions int64
	sum      uint32
	first    []byte // its first key
	data     []byte // its entries, or nil if they are in a file
}

// indexFile is an opened index file, or a run in memory, which has no file.
type indexFile struct {
	IndexInfo
	file   vfs.File
	blocks []indexBlock
	// live selects the versions that readers yield. If it is nil, they yield all versions.
	live func(base.Revision) bool
}

var errIndexFile = errors.New("contents are malformed despite a valid checksum")

// appendIndexHeader appends the header.
func appendIndexHeader(b []byte, info IndexInfo) []byte {
	b = append(b, indexMagic...)
	b = binary.LittleEndian.AppendUint32(b, indexVersion)
	b = binary.LittleEndian.AppendUint32(b, 0)
	b = binary.LittleEndian.AppendUint64(b, uint64(info.Revision))
	b = binary.LittleEndian.AppendUint64(b, uint64(info.CompactRev))
	return binary.LittleEndian.AppendUint64(b, uint64(info.Origin))
}

// appendIndexFooter appends the footer of a file with this header and table.
func appendIndexFooter(b []byte, info IndexInfo, header, table []byte, blocks int, tableAt int64) []byte {
	from := len(b)
	b = binary.LittleEndian.AppendUint64(b, uint64(info.Keys))
	b = binary.LittleEndian.AppendUint64(b, uint64(info.Versions))
	b = binary.LittleEndian.AppendUint64(b, uint64(tableAt))
	b = binary.LittleEndian.AppendUint64(b, uint64(blocks))
	b = binary.LittleEndian.AppendUint32(b, 0)
	return binary.LittleEndian.AppendUint32(b, indexSum(header, table, b[from:]))
}

// indexSum returns the checksum of the header, table and footer. The table holds the blocks' checksums.
func indexSum(header, table, footer []byte) uint32 {
	sum := crc32.Update(0, castagnoli, header)
	sum = crc32.Update(sum, castagnoli, table)
	return crc32.Update(sum, castagnoli, footer)
}

// openIndexFile opens an index file and validates everything except the blocks.
func openIndexFile(fsys vfs.FS, name string) (*indexFile, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	x := &indexFile{file: f}
	if err := x.load(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return x, nil
}

func (x *indexFile) close() error { return x.file.Close() }

func (x *indexFile) load() error {
	size, err := x.file.Size()
	if err != nil {
		return err
	}
	if size < indexHeaderBytes+indexFooterBytes {
		return errors.New("the file is too short")
	}
	header, footer := make([]byte, indexHeaderBytes), make([]byte, indexFooterBytes)
	if _, err := x.file.ReadAt(header, 0); err != nil {
		return err
	}
	if string(header[:8]) != indexMagic {
		return errors.New("this is not an index file")
	}
	version, flags := binary.LittleEndian.Uint32(header[8:]), binary.LittleEndian.Uint32(header[12:])
	if version != indexVersion || flags != 0 {
		return fmt.Errorf("version %d with flags %#x is not known to this release", version, flags)
	}
	end := size - indexFooterBytes
	if _, err := x.file.ReadAt(footer, end); err != nil {
		return err
	}
	tableAt, blocks := binary.LittleEndian.Uint64(footer[16:]), binary.LittleEndian.Uint64(footer[24:])
	if tableAt < indexHeaderBytes || tableAt > uint64(end) || blocks > (uint64(end)-tableAt)/8 {
		return errors.New("the table is not inside the file")
	}
	table := make([]byte, end-int64(tableAt))
	if len(table) > 0 {
		if _, err := x.file.ReadAt(table, int64(tableAt)); err != nil {
			return err
		}
	}
	crcAt := indexFooterBytes - 4
	if indexSum(header, table, footer[:crcAt]) != binary.LittleEndian.Uint32(footer[crcAt:]) {
		return errors.New("checksum does not match")
	}
	x.IndexInfo = IndexInfo{
		Revision:   int64(binary.LittleEndian.Uint64(header[16:])),
		CompactRev: int64(binary.LittleEndian.Uint64(header[24:])),
		Origin:     binary.LittleEndian.Uint32(header[32:]),
		Keys:       int64(binary.LittleEndian.Uint64(footer)),
		Versions:   int64(binary.LittleEndian.Uint64(footer[8:])),
	}
	return x.parseTable(table, int(blocks), int64(tableAt))
}

func appendIndexRow(b []byte, k *indexBlock) []byte {
	b = binary.AppendUvarint(b, uint64(k.bytes))
	b = binary.AppendUvarint(b, uint64(k.keys))
	b = binary.AppendUvarint(b, uint64(k.versions))
	b = binary.LittleEndian.AppendUint32(b, k.sum)
	b = binary.AppendUvarint(b, uint64(len(k.first)))
	return append(b, k.first...)
}

// parseTable decodes the table. It checks that the keys ascend, and that the rows add up to the
// totals in the footer and to the length of the file.
func (x *indexFile) parseTable(table []byte, blocks int, tableAt int64) error {
	c := decode.Cursor{B: table}
	at := int64(indexHeaderBytes)
	var keys, versions int64
	x.blocks = make([]indexBlock, 0, blocks)
	for range blocks {
		k := indexBlock{offset: at, bytes: c.Number(), keys: c.Number(), versions: c.Number(), sum: c.Fixed32()}
		k.first = c.Bytes(c.Number())
		switch n := len(x.blocks); {
		case c.Bad,
			k.bytes > tableAt-at,
			k.keys < 1,
			k.keys > k.bytes/minIndexEntry,
			k.versions < k.keys,
			k.versions > k.bytes:
			return errIndexFile
		case n > 0 && string(x.blocks[n-1].first) >= string(k.first):
			return errIndexFile
		}
		at += k.bytes
		keys += k.keys
		versions += k.versions
		x.blocks = append(x.blocks, k)
	}
	if len(c.B) != 0 || at != tableAt || keys != x.Keys || versions != x.Versions || x.Revision < 1 ||
		x.CompactRev < NeverCompacted {
		return errIndexFile
	}
	return nil
}
