package encryption

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"keelson/internal/base/vfs"
)

// reader decrypts a file that a writer wrote.
type reader struct {
	vfs.File
	key   *FileKey
	begin int64 // offset of the first piece
	size  int64 // length of the plaintext

	// last caches the most recent partially read piece for the next read.
	last struct {
		sync.Mutex
		piece int64 // -1 if no piece is cached
		text  []byte
	}
}

func newReader(f vfs.File, i fileInfo, keys *Keys) (*reader, error) {
	key, err := keys.OpenFile(i.header, i.info)
	if err != nil {
		return nil, err
	}
	return newKeyReader(f, i, key)
}

// newKeyReader returns a reader for f. If key is nil, only the checked method may be used.
func newKeyReader(f vfs.File, i fileInfo, key *FileKey) (*reader, error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	const whole = pieceBytes + pieceOverhead
	rest := (size - i.begin) % whole
	if size-i.begin < pieceOverhead || rest > 0 && rest < pieceOverhead {
		return nil, &FormatError{
			Reason:  fmt.Sprintf("an encrypted file does not have %d bytes: it was cut off", size),
			Damaged: true,
		}
	}
	r := &reader{File: f, key: key, begin: i.begin, size: size - i.begin - (size-i.begin+whole-1)/whole*pieceOverhead}
	r.last.piece = -1
	return r, nil
}

// Size implements vfs.File.
func (r *reader) Size() (int64, error) { return r.size, nil }

// ReadAt implements vfs.File.
func (r *reader) ReadAt(b []byte, off int64) (n int, err error) {
	if off < 0 {
		return 0, vfs.PathError("read", r.Name(), errors.New("negative offset"))
	}
	for n < len(b) && off < r.size {
		piece, from := off/pieceBytes, off%pieceBytes
		length := min(pieceBytes, r.size-piece*pieceBytes)
		var got int
		if from == 0 && int64(len(b)-n) >= length {
			_, err = r.decrypt(b[n:n], piece, length)
			got = int(length)
		} else {
			got, err = r.part(b[n:], piece, int(from), length)
		}
		if err != nil {
			return n, err
		}
		n += got
		off += int64(got)
	}
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// part copies plaintext into b, starting at the given offset within the piece.
func (r *reader) part(b []byte, piece int64, from int, length int64) (n int, err error) {
	r.last.Lock()
	defer r.last.Unlock()
	if r.last.piece != piece {
		r.last.piece = -1
		if r.last.text, err = r.decrypt(r.last.text[:0], piece, length); err != nil {
			return 0, err
		}
		r.last.piece = piece
	}
	return copy(b, r.last.text[from:]), nil
}

// decrypt reads a piece whose plaintext has the given length, and appends the plaintext to dst.
func (r *reader) decrypt(dst []byte, piece, length int64) ([]byte, error) {
	b, err := r.checked(piece, length)
	if err != nil {
		return dst, err
	}
	last := piece*pieceBytes+length == r.size
	out, err := r.key.Decrypt(dst, b, associated(piece, last))
	if err != nil {
		return dst, r.damaged(r.at(piece), err.Error())
	}
	return out, nil
}

// checked reads a piece and checks its checksum. It returns the encrypted text.
func (r *reader) checked(piece, length int64) ([]byte, error) {
	b := make([]byte, length+pieceOverhead)
	if n, err := r.File.ReadAt(b, r.at(piece)); n < len(b) {
		return nil, err
	}
	if checksum(b[4:]) != binary.LittleEndian.Uint32(b) {
		return nil, r.damaged(r.at(piece), "checksum does not match")
	}
	return b[4:], nil
}

func (r *reader) at(piece int64) int64 { return r.begin + piece*(pieceBytes+pieceOverhead) }

func (r *reader) damaged(off int64, reason string) error {
	return vfs.PathError("read", r.Name(), &FormatError{Reason: fmt.Sprintf("offset %d: %s", off, reason), Damaged: true})
}

// Map implements vfs.File.
func (r *reader) Map(int64) ([]byte, func() error, bool, error) { return nil, nil, false, nil }
