package encryption

import (
	"encoding/binary"
	"errors"
	"fmt"

	"keelson/internal/base/vfs"
)

// writer encrypts a file from start to end.
type writer struct {
	vfs.File
	key *FileKey

	text  []byte // plaintext of the current piece
	piece int64  // number of the current piece
	out   []byte // encrypted data that has not been written yet
	off   int64  // file offset of the out buffer
	begin int64  // file offset of the first piece
	done  bool
}

func newWriter(f vfs.File, key *DataKey, keyring []byte) (*writer, error) {
	header := append(make([]byte, 0, fileHeadBytes+len(keyring)), fileMagic...)
	header = binary.LittleEndian.AppendUint32(header, fileVersion)
	header = binary.LittleEndian.AppendUint32(header, uint32(len(keyring)))
	header = append(header, keyring...)
	fk, info, err := key.newFile(header)
	if err != nil {
		return nil, err
	}
	w := &writer{File: f, key: fk, text: make([]byte, 0, pieceBytes), begin: int64(len(header) + len(info))}
	w.out = append(append(append(w.out, header[:fileHeadBytes]...), info...), keyring...)
	return w, nil
}

// length returns how much was written.
func (w *writer) length() int64 { return w.piece*pieceBytes + int64(len(w.text)) }

// WriteAt implements vfs.File. The offset must equal the number of bytes written so far.
func (w *writer) WriteAt(b []byte, off int64) (int, error) {
	if off != w.length() || w.done {
		return 0, vfs.PathError(
			"write",
			w.Name(),
			fmt.Errorf("an encrypted file of %d bytes cannot be written at %d", w.length(), off),
		)
	}
	for rest := b; len(rest) > 0; {
		if len(w.text) == pieceBytes {
			w.endPiece(false)
		}
		n := min(len(rest), pieceBytes-len(w.text))
		w.text, rest = append(w.text, rest[:n]...), rest[n:]
	}
	return len(b), w.flush()
}

// endPiece encrypts the current piece.
func (w *writer) endPiece(last bool) {
	at := len(w.out)
	w.out = w.key.Encrypt(append(w.out, 0, 0, 0, 0), w.text, associated(w.piece, last))
	binary.LittleEndian.PutUint32(w.out[at:], checksum(w.out[at+4:]))
	w.text = w.text[:0]
	w.piece++
}

func (w *writer) flush() error {
	_, err := w.File.WriteAt(w.out, w.off)
	if err != nil {
		w.done = true
		return err
	}
	w.off += int64(len(w.out))
	w.out = w.out[:0]
	return nil
}

// finish writes the last piece and removes reserved space after it.
func (w *writer) finish() error {
	if w.done {
		return nil
	}
	w.endPiece(true)
	if err := w.flush(); err != nil {
		return err
	}
	w.done = true
	return w.File.Truncate(w.off)
}

// Sync implements vfs.File.
func (w *writer) Sync() error {
	if err := w.finish(); err != nil {
		return err
	}
	return w.File.Sync()
}

// SyncData implements vfs.File.
func (w *writer) SyncData() error {
	if err := w.finish(); err != nil {
		return err
	}
	return w.File.SyncData()
}

// Close implements vfs.File.
func (w *writer) Close() error {
	var err error
	if w.length() > 0 {
		err = w.finish()
	}
	return errors.Join(err, w.File.Close())
}

// Preallocate implements vfs.File.
func (w *writer) Preallocate(size int64) error {
	return w.File.Preallocate(w.begin + encryptedBytes(size))
}

// Truncate implements vfs.File. The size must equal the number of bytes written so far.
func (w *writer) Truncate(size int64) error {
	if size != w.length() {
		return vfs.PathError(
			"truncate",
			w.Name(),
			fmt.Errorf("an encrypted file of %d bytes cannot have %d", w.length(), size),
		)
	}
	return nil // finish truncates the file
}

// Size implements vfs.File.
func (w *writer) Size() (int64, error) { return w.length(), nil }

// ReadAt implements vfs.File.
func (w *writer) ReadAt([]byte, int64) (int, error) {
	return 0, vfs.PathError("read", w.Name(), errors.New("an encrypted file that is being written cannot be read"))
}

// Map implements vfs.File.
func (w *writer) Map(int64) ([]byte, func() error, bool, error) { return nil, nil, false, nil }

// StartWriteback has the meaning of vfs.StartWriteback.
func (w *writer) StartWriteback(off, n int64) error {
	from := w.at(off)
	vfs.StartWriteback(w.File, from, w.at(off+n)-from)
	return nil
}

// AwaitWriteback has the meaning of vfs.AwaitWriteback.
func (w *writer) AwaitWriteback(off, n int64) error {
	from := w.at(off)
	return vfs.AwaitWriteback(w.File, from, w.at(off+n)-from)
}

// at returns the file offset of the piece that contains the given plaintext offset.
func (w *writer) at(off int64) int64 {
	return min(w.off, w.begin+off/pieceBytes*(pieceBytes+pieceOverhead))
}
