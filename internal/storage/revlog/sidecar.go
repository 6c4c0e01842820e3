package revlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"keelson/internal/base/decode"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// A sidecar has the size and Meta of every record of one sealed segment, so that Open and
// the rebuild of the index read no values. See docs/reference/format/sidecar.md:
//
//	header | entries: size of the record, meta | keys | crc u32
//
// If the segment is encrypted, everything between the header and the crc is encrypted with the
// segment's key, so either both files can be decrypted or neither can. A bad sidecar is rebuilt
// from its segment.
const (
	sidecarMagic       = "KEELSIDE"
	sidecarVersion     = 1
	sidecarHeaderBytes = 56
	sidecarCRCBytes    = 4

	// minEntryBytes is the smallest entry: size, flags, main, key length.
	minEntryBytes = 4
)

// sidecarBuilder builds the sidecar of a segment from its records in order.
type sidecarBuilder struct {
	id   uint64
	key  *encryption.FileKey
	b    []byte // header and entries
	keys []byte
	tab  table
	end  int64 // length of the segment so far
}

func newSidecarBuilder(id uint64, key *encryption.FileKey) *sidecarBuilder {
	return &sidecarBuilder{id: id, key: key, b: make([]byte, sidecarHeaderBytes), end: firstRecord(key)}
}

// add adds the segment's next record, whose plaintext has the given size. It does not retain m.
func (s *sidecarBuilder) add(m *Meta, size int64) {
	size += overhead(s.key)
	s.b = binary.AppendUvarint(s.b, uint64(size))
	s.b = appendMeta(s.b, m, s.tab.last().Main, 0)
	s.keys = append(s.keys, m.Key...)
	s.tab.add(m.Rev, s.end)
	s.end += size
}

// finish returns the content of the sidecar file.
func (s *sidecarBuilder) finish() []byte {
	b := s.b
	copy(b, sidecarMagic)
	binary.LittleEndian.PutUint32(b[8:], sidecarVersion)
	binary.LittleEndian.PutUint32(b[12:], sidecarFlags(s.key))
	binary.LittleEndian.PutUint64(b[16:], s.id)
	binary.LittleEndian.PutUint64(b[24:], uint64(s.end))
	binary.LittleEndian.PutUint64(b[32:], uint64(len(s.tab.pos)))
	binary.LittleEndian.PutUint64(b[40:], uint64(len(b)-sidecarHeaderBytes))
	binary.LittleEndian.PutUint64(b[48:], uint64(len(s.keys)))
	b = append(b, s.keys...)
	if s.key != nil {
		header := b[:sidecarHeaderBytes:sidecarHeaderBytes]
		b = s.key.Encrypt(header, b[sidecarHeaderBytes:], header)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, crcTable))
}

// sidecarFlags returns the flags in the sidecar of a segment with this key.
func sidecarFlags(key *encryption.FileKey) uint32 {
	if key == nil {
		return 0
	}
	return flagEncrypted
}

// sidecar is a validated sidecar together with a read position. The keys that it returns alias its bytes.
type sidecar struct {
	entries decode.Cursor
	keys    []byte
	left    int64 // records left to read
	end     int64 // offset of the next record in the segment
	bytes   int64 // length of the segment
	main    int64 // main revision of the last record read
}

var errSidecar = errors.New("entries are malformed behind a valid checksum")

// parseSidecar checks the header and checksum of b, and that b belongs to the segment with the given info and
// key. It modifies b.
func parseSidecar(b []byte, info SegmentInfo, key *encryption.FileKey) (*sidecar, error) {
	if len(b) < sidecarHeaderBytes+sidecarCRCBytes {
		return nil, errors.New("the file is too short")
	}
	body := b[:len(b)-sidecarCRCBytes]
	if string(b[:8]) != sidecarMagic {
		return nil, errors.New("this is not a sidecar")
	}
	if crc32.Checksum(body, crcTable) != binary.LittleEndian.Uint32(b[len(body):]) {
		return nil, errors.New("checksum does not match")
	}
	version, flags := binary.LittleEndian.Uint32(b[8:]), binary.LittleEndian.Uint32(b[12:])
	if version != sidecarVersion || flags&^flagEncrypted != 0 {
		return nil, fmt.Errorf("version %d with flags %#x is not known to this release", version, flags)
	}
	if flags != sidecarFlags(key) {
		return nil, errors.New("only one of segment and sidecar is encrypted")
	}
	id := binary.LittleEndian.Uint64(b[16:])
	bytes := binary.LittleEndian.Uint64(b[24:])
	records := binary.LittleEndian.Uint64(b[32:])
	if id != info.ID || bytes != uint64(info.Bytes) || records != uint64(info.Records) {
		return nil, fmt.Errorf("it describes segment %016x with %d records in %d bytes", id, records, bytes)
	}
	text := body[sidecarHeaderBytes:]
	if key != nil {
		var err error
		if text, err = key.Decrypt(text[:0], text, b[:sidecarHeaderBytes]); err != nil {
			return nil, err
		}
	}
	entries, keys := binary.LittleEndian.Uint64(b[40:]), binary.LittleEndian.Uint64(b[48:])
	rest := uint64(len(text))
	if entries > rest || keys != rest-entries || records > entries/minEntryBytes {
		return nil, errSidecar
	}
	return &sidecar{
		entries: decode.Cursor{B: text[:entries]},
		keys:    text[entries:],
		left:    info.Records,
		end:     firstRecord(key),
		bytes:   info.Bytes,
	}, nil
}

// next decodes the Meta of the next record and returns the record's offset.
func (s *sidecar) next(m *Meta) (offset int64, err error) {
	size := int64(s.entries.Uvarint())
	_, keyLen := readMeta(&s.entries, m, s.main)
	if s.entries.Bad || size < recordPrefixBytes || size > s.bytes-s.end || keyLen > uint64(len(s.keys)) {
		return 0, errSidecar
	}
	m.Key, s.keys = s.keys[:keyLen:keyLen], s.keys[keyLen:]
	offset = s.end
	s.end += size
	s.main = m.Rev.Main
	s.left--
	if s.left == 0 && (s.end != s.bytes || len(s.entries.B) != 0 || len(s.keys) != 0) {
		return 0, errSidecar
	}
	return offset, nil
}

// table converts a whole sidecar into a position table.
func (s *sidecar) table() (table, error) {
	t := table{pos: make([]position, 0, s.left)}
	var m Meta
	for s.left > 0 {
		last := t.last()
		off, err := s.next(&m)
		if err != nil {
			return table{}, err
		}
		if !last.Less(m.Rev) || !t.fits(m.Rev.Main) {
			return table{}, errSidecar
		}
		t.add(m.Rev, off)
	}
	return t, nil
}

// readSidecar reads the sidecar of a segment with this key into the heap.
func readSidecar(fs vfs.FS, dir string, info SegmentInfo, key *encryption.FileKey) (*sidecar, error) {
	b, err := vfs.ReadFile(fs, sidecarName(dir, info.ID), maxSidecarBytes(info))
	if err != nil {
		return nil, err
	}
	return parseSidecar(b, info, key)
}

// maxSidecarBytes bounds the size of a sidecar, so that a damaged length does not cause a
// huge allocation. An entry and its key are no longer than the record and a varint.
func maxSidecarBytes(info SegmentInfo) int64 {
	return sidecarHeaderBytes + sidecarCRCBytes + info.Bytes + info.Records*binary.MaxVarintLen64
}

// writeSidecar writes a sidecar and makes it durable.
func (l *Log) writeSidecar(id uint64, b []byte) error {
	name := sidecarName(l.opts.Dir, id)
	f, err := l.opts.FS.Create(name + tempSuffix)
	if err != nil {
		return err
	}
	if err = f.Preallocate(int64(len(b))); err == nil {
		err = l.writeChunks(f, b, 0)
	}
	return vfs.Replace(l.opts.FS, f, name, err)
}
