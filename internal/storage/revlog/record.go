package revlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/bits"

	"keelson/internal/base"
	"keelson/internal/base/decode"
)

// Meta has the fields of a record that the key index needs.
type Meta struct {
	Rev base.Revision
	// Prev is the previous record of the same key, even if that is a tombstone; zero
	// if there is none. It equals Rev if it is unknown, because the record was
	// imported from an etcd database.
	Prev      base.Revision
	Tombstone bool
	Create    int64
	Version   int64
	Lease     base.LeaseID
	Key       []byte
}

// Record is a Meta and the payload. Key and KV alias the memory they were read from.
// The function that returns the Record says how long they are valid.
type Record struct {
	Meta
	KV []byte
}

// A record on disk, see docs/reference/format/segment.md:
//
//	crc u32 | size u32 | meta | key, unless inside the payload | payload
//
// The crc field is a CRC-32C of everything after it, and the size field is the number of bytes that follow
// it. Neither depends on the record's position, so a rewrite copies them, and the checksum protects the
// payload from the first append to the last read.
//
// Only sealRecord, openRecord and peekRecord know this encoding.
const (
	recordPrefixBytes = 8
	minRecordBytes    = recordPrefixBytes + 3 // flags, main and key length
)

// crcTable is for CRC-32C (Castagnoli), which CPUs compute in hardware.
var crcTable = crc32.MakeTable(crc32.Castagnoli)

// recordBound is an upper bound of the size of the record of m and kv.
func recordBound(m *Meta, kv []byte) int64 {
	return recordPrefixBytes + maxMetaBytes + int64(len(m.Key)) + int64(len(kv))
}

// sealRecord appends the record of m and kv to dst, which must have recordBound bytes of spare
// capacity. It returns the offset of the payload in the result.
func sealRecord(dst []byte, m *Meta, kv []byte) (_ []byte, payload int) {
	at := len(dst)
	dst = append(dst, 0, 0, 0, 0, 0, 0, 0, 0)
	if i := keyOffset(len(m.Key)); len(m.Key) > 0 && len(kv) >= i+len(m.Key) && bytes.Equal(kv[i:i+len(m.Key)], m.Key) {
		dst = appendMeta(dst, m, 0, flagKeyInside)
	} else {
		dst = appendMeta(dst, m, 0, 0)
		dst = append(dst, m.Key...)
	}
	payload = len(dst)
	dst = append(dst, kv...)
	b := dst[at:]
	binary.LittleEndian.PutUint32(b[4:], uint32(len(b)-recordPrefixBytes))
	binary.LittleEndian.PutUint32(b, crc32.Checksum(b[4:], crcTable))
	return dst, payload
}

// keyOffset is the offset of the key in a marshaled KeyValue: after one byte of tag and
// the length as a varint. If a payload does not have its key there, the key is stored
// before it.
func keyOffset(keyLen int) int {
	return 1 + (bits.Len64(uint64(keyLen)|1)+6)/7
}

var (
	errRecordShort = errors.New("record does not fit")
	errRecordCRC   = errors.New("checksum does not match")
	errRecordMeta  = errors.New("record is malformed behind a valid checksum")
)

// recordSize returns the length of a record from its first recordPrefixBytes.
func recordSize(prefix []byte) int64 {
	return recordPrefixBytes + int64(binary.LittleEndian.Uint32(prefix[4:]))
}

// openRecord checks the record b and decodes it into r, which aliases b. b must be
// exactly one record.
func openRecord(b []byte, r *Record) error {
	if len(b) < recordPrefixBytes || recordSize(b) != int64(len(b)) {
		return errRecordShort
	}
	if crc32.Checksum(b[4:], crcTable) != binary.LittleEndian.Uint32(b) {
		return errRecordCRC
	}
	return decodeRecord(b, r)
}

// decodeRecord is like openRecord for a record whose checksum has already been verified.
func decodeRecord(b []byte, r *Record) error {
	c := decode.Cursor{B: b[recordPrefixBytes:]}
	flags, keyLen := readMeta(&c, &r.Meta, 0)
	if c.Bad || keyLen > uint64(len(c.B)) {
		return errRecordMeta
	}
	n := int(keyLen)
	if flags&flagKeyInside == 0 {
		r.Key, r.KV = c.B[:n:n], c.B[n:len(c.B):len(c.B)]
		return nil
	}
	i := keyOffset(n)
	if i+n > len(c.B) {
		return errRecordMeta
	}
	r.Key, r.KV = c.B[i:i+n:i+n], c.B[:len(c.B):len(c.B)]
	return nil
}

// peekRecord returns the length of the payload from the head of the record b, without
// checking the checksum. It agrees with openRecord if the record is not damaged.
func peekRecord(b []byte) (payload int, err error) {
	if len(b) < minRecordBytes || recordSize(b) != int64(len(b)) {
		return 0, errRecordShort
	}
	flags, rest := b[recordPrefixBytes], b[recordPrefixBytes+1:]
	// Main, the optional fields and the length of the key are varints, which end with
	// the first byte below 0x80.
	optional := bits.OnesCount8(flags & (flagSub | flagPrev | flagCreate | flagVersion | flagLease))
	numbers := 2 + optional + bits.OnesCount8(flags&flagPrev) // Prev is two numbers
	last := 0                                                 // start of the last number
	for i, c := range rest {
		if c >= 0x80 {
			continue
		}
		numbers--
		if numbers > 0 {
			last = i + 1
			continue
		}
		payload = len(rest) - i - 1
		if flags&flagKeyInside != 0 {
			return payload, nil
		}
		keyLen, n := binary.Uvarint(rest[last:])
		if n <= 0 || keyLen > uint64(payload) {
			return 0, errRecordMeta
		}
		return payload - int(keyLen), nil
	}
	return 0, errRecordMeta
}
