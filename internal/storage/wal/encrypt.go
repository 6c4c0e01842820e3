package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base/wire"
	"keelson/internal/storage/encryption"
)

// An encrypted segment differs from a plaintext one in two kinds of records:
//
//	crc | metadata | key | state | encrypted entry | ...
//
// The checksums cover the bytes on disk, so corruption and torn writes are detected without a key.
// Entries without data are encrypted too, or anyone could cancel a request by replacing its entry with one.

// renewLocked switches to a new segment if the current segment does not use the current data key, so that
// all new data is written under that key. If there is no spare, an encrypted segment stays in use for now.
// A plaintext segment must not, so in that case renewLocked returns errNoSpare and changes nothing.
func (w *WAL) renewLocked() error {
	old := w.tail.seg.key
	if w.opts.Keys.Current() == old.Number() {
		return nil
	}
	if _, ahead := w.spare.ready(); !ahead && old != nil {
		return nil // the next batch checks again
	}
	err := w.cutLocked()
	switch {
	case !errors.Is(err, errNoSpare):
		return err
	case old != nil:
		return nil
	}
	return fmt.Errorf("wal: the log cannot continue in an encrypted file: %w", err)
}

// emptyDataField is the tag and the length of an entry's empty data, which the entry's head leaves out.
const emptyDataField = "\x22\x00"

// encryptLocked adds an encrypted entry to the batch. The head argument is the part of the encoded entry that
// precedes its data.
func (w *WAL) encryptLocked(head, data []byte) {
	t := &w.tail
	if len(data) == 0 {
		head = append(head, emptyDataField...)
	}
	length := len(head) - uvarintLen(uint64(len(data)))
	fields := head[:length-1] // the tag of the data is one byte

	// The record begins with its checksum, which is known only after encryption. The ciphertext is
	// therefore written slightly past its final position, in the free part of the same buffer.
	at := len(t.buf) + recordOverhead + wire.RaftEntryHeadBytes
	t.buf = slices.Grow(t.buf, at-len(t.buf)+len(data)+encryption.Overhead)
	encrypted := t.seg.key.Encrypt(t.buf[:at], data, fields)[at:]
	w.encodeLocked(KindEncryptedEntry, binary.AppendUvarint(head[:length], uint64(len(encrypted))), encrypted)
}

// parseEntryRecord decodes an entry record. The encrypted argument says whether the segment is encrypted. The
// entry's data aliases the record, and is still encrypted if the record is.
func parseEntryRecord(rec record, encrypted bool) (e wire.RaftEntry, err error) {
	e, err = parseEntry(rec.data)
	switch {
	case err != nil:
	case rec.kind == KindEntry && encrypted && len(e.Data) > 0:
		err = fmt.Errorf("%w: its data is plaintext, and the segment is encrypted", errEntry)
	case rec.kind == KindEncryptedEntry && !encrypted:
		err = fmt.Errorf("%w: it is encrypted, and the segment has no key", errEntry)
	case rec.kind == KindEncryptedEntry && len(e.Data) < encryption.Overhead:
		err = fmt.Errorf("%w: %d bytes of encrypted data", errEntry, len(e.Data))
	}
	return e, err
}

// message returns a copy of the entry that parseEntryRecord decoded, decrypted with the segment's key. For an
// encrypted entry the key is nil only in Verify, which gets the entry without its Data. The only possible error
// is encryption.ErrChanged.
func (rec record) message(e wire.RaftEntry, key *encryption.FileKey) (*raftpb.Entry, error) {
	switch {
	case rec.kind == KindEntry && key != nil && !key.Legacy():
		return nil, encryption.ErrChanged
	case rec.kind == KindEntry:
		return entryMessage(e), nil
	case key == nil:
		e.Data = nil
		return e.Message(), nil
	}
	fields := rec.data[:len(rec.data)-len(e.Data)-uvarintLen(uint64(len(e.Data)))-1]
	text, err := key.Decrypt(make([]byte, 0, len(e.Data)-encryption.Overhead), e.Data, fields)
	e.Data = nil
	if len(text) > 0 {
		e.Data = text
	}
	return e.Message(), err
}
