package revlog

import (
	"encoding/binary"
	"hash/crc32"

	"keelson/internal/storage/encryption"
)

// In an encrypted segment, each record is encrypted separately; see docs/reference/format/encryption.md:
//
//	crc u32 | size u32 | payload length u32 | encrypted: nonce 12, record, tag 16
//
// The crc field is a CRC-32C of everything after it, so damage can be detected without a key. The size field
// is the number of bytes that follow it. The associated data consists of the size and payload length fields.
const (
	encryptedHeadBytes = recordPrefixBytes + 4
	// encryptedOverhead is the number of bytes that encryption adds to a record.
	encryptedOverhead = encryptedHeadBytes + encryption.Overhead
)

// firstRecord returns the offset of the first record in a segment with the given key. A nil key means
// that the segment is plaintext.
func firstRecord(key *encryption.FileKey) int64 {
	if key == nil {
		return headerBytes
	}
	return encryptedHeaderBytes
}

// overhead returns the number of bytes that encryption with key adds to a record.
func overhead(key *encryption.FileKey) int64 {
	if key == nil {
		return 0
	}
	return encryptedOverhead
}

// encryptRecord appends a record to dst in encrypted form. The payload argument is the length of the
// record's payload.
func encryptRecord(dst []byte, key *encryption.FileKey, record []byte, payload int) []byte {
	at := len(dst)
	dst = binary.LittleEndian.AppendUint32(dst, 0)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(record)+encryptedOverhead-recordPrefixBytes))
	dst = binary.LittleEndian.AppendUint32(dst, uint32(payload))
	dst = key.Encrypt(dst, record, dst[at+4:])
	binary.LittleEndian.PutUint32(dst[at:], crc32.Checksum(dst[at+4:], crcTable))
	return dst
}

// checkEncrypted checks the length and the checksum of the encrypted record b.
func checkEncrypted(b []byte) error {
	if len(b) < encryptedOverhead+minRecordBytes || recordSize(b) != int64(len(b)) {
		return errRecordShort
	}
	if crc32.Checksum(b[4:], crcTable) != binary.LittleEndian.Uint32(b) {
		return errRecordCRC
	}
	return nil
}

// decryptRecord decrypts the record in b and appends it to the given buffer. The cipher detects any change to
// the bytes after the checksum, so the checksum is needed only to tell corruption from tampering.
func decryptRecord(memory []byte, key *encryption.FileKey, b []byte) ([]byte, error) {
	if len(b) < encryptedOverhead+minRecordBytes {
		return nil, errRecordShort
	}
	record, err := key.Decrypt(memory, b[encryptedHeadBytes:], b[4:encryptedHeadBytes])
	if err == nil {
		return record, nil
	}
	if damage := checkEncrypted(b); damage != nil {
		return nil, damage
	}
	return nil, err
}

// openStored is like openRecord for a record b from a file with the given key. If b is encrypted, r
// aliases the memory argument, or a new buffer if that is too small.
func openStored(b []byte, key *encryption.FileKey, r *Record, memory []byte) error {
	if key == nil {
		return openRecord(b, r)
	}
	record, err := decryptRecord(memory, key, b)
	if err != nil {
		return err
	}
	return decodeRecord(record, r)
}

// peekEncrypted is peekRecord for an encrypted record.
func peekEncrypted(b []byte) (payload int, err error) {
	if len(b) < encryptedOverhead+minRecordBytes || recordSize(b) != int64(len(b)) {
		return 0, errRecordShort
	}
	n := binary.LittleEndian.Uint32(b[recordPrefixBytes:])
	if int64(n) > int64(len(b)-encryptedOverhead-minRecordBytes) {
		return 0, errRecordMeta
	}
	return int(n), nil
}
