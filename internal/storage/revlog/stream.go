package revlog

import (
	"encoding/binary"
	"fmt"

	"keelson/internal/base"
)

// A record has the same encoding in a transfer as in a segment. So the receiver verifies
// the checksum that was computed when the record was appended on the sender.

// AppendRecord appends the encoding of r to dst. It does not retain r.
func AppendRecord(dst []byte, r *Record) []byte {
	dst, _ = sealRecord(dst, &r.Meta, r.KV)
	return dst
}

// MinRecordBytes is the number of leading bytes that RecordBytes needs to determine a record's length.
const MinRecordBytes = recordPrefixBytes

// RecordBytes returns the length of the record at the start of b, which has at least
// MinRecordBytes. Nothing is checked: the result may be any number up to 4 GiB.
func RecordBytes(b []byte) int64 { return recordSize(b) }

// MaxEncodedBytes is the largest size of an encoded record.
const MaxEncodedBytes = recordPrefixBytes + maxMetaBytes + 2*MaxRecordBytes

// DecodeRecord checks the record b and decodes it into r, which aliases b. b must be
// exactly one record, with a valid revision and no more than MaxRecordBytes.
func DecodeRecord(b []byte, r *Record) error {
	if err := openRecord(b, r); err != nil {
		return fmt.Errorf("revlog: %w", err)
	}
	if int64(len(r.Key))+int64(len(r.KV)) > MaxRecordBytes {
		return ErrTooLarge
	}
	return nil
}

// LastRevision returns the revision of the last appended record, or zero if there is none.
// Only the applier may call it.
func (l *Log) LastRevision() base.Revision { return l.app.last }

// Checksum returns the checksum in the encoding of r.
func Checksum(r *Record) uint32 {
	return binary.LittleEndian.Uint32(AppendRecord(make([]byte, 0, recordBound(&r.Meta, r.KV)), r))
}
