package encryption

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"keelson/internal/base/vfs"
)

// FS encrypts files that are written once, from start to end, and read at any offset. Plaintext
// files are read as they are, unless the keys are strict.
//
// After Create, each WriteAt must begin where the last one ended. The first Sync or SyncData ends the
// file, and so does Close if anything was written. OpenReadWrite is for overwriting a file: it keeps
// reserved space, but none of the content. Preallocate, Truncate, Size and ReadAt use offsets in the
// plaintext. Map is not supported.
type FS struct {
	vfs.FS
	Keys *Keys
}

// An encrypted file, see docs/reference/format/encryption.md:
//
//	magic 8 | version u32 | keyring length u32 | Info 64 | keyring | pieces
//
// The header that the Info covers consists of all the other fields before the first piece. Each piece holds
// 64 KiB of plaintext, except the last, which holds the remainder:
//
//	crc u32 | encrypted: nonce 12, text, tag 16         associated data: number of the piece u64, last u8
const (
	fileMagic     = "KEELCRYP"
	fileVersion   = 1
	fileHeadBytes = 16
	maxKeyring    = 1 << 20

	pieceBytes    = 64 << 10
	pieceOverhead = 4 + Overhead
)

// encryptedBytes returns the total length of the pieces for a plaintext of the given length.
func encryptedBytes(text int64) int64 {
	return text + max(1, (text+pieceBytes-1)/pieceBytes)*pieceOverhead
}

// associated returns the associated data of a piece. Without it, pieces could be swapped or dropped unnoticed.
func associated(piece int64, last bool) []byte {
	b := binary.LittleEndian.AppendUint64(make([]byte, 0, 9), uint64(piece))
	if last {
		return append(b, 1)
	}
	return append(b, 0)
}

// Create implements vfs.FS.
func (fs FS) Create(name string) (vfs.File, error) { return fs.write(fs.FS.Create, name) }

// OpenReadWrite implements vfs.FS.
func (fs FS) OpenReadWrite(name string) (vfs.File, error) { return fs.write(fs.FS.OpenReadWrite, name) }

func (fs FS) write(open func(string) (vfs.File, error), name string) (vfs.File, error) {
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	key, keyring := fs.Keys.forNewFile()
	if key == nil {
		return f, nil
	}
	w, err := newWriter(f, key, keyring)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return w, nil
}

// Open implements vfs.FS. If the file is encrypted, the error may be a *MissingKeyError,
// ErrWrongKey or a *FormatError. If it is not, the error may be ErrPlaintext.
func (fs FS) Open(name string) (vfs.File, error) {
	f, err := fs.FS.Open(name)
	if err != nil {
		return nil, err
	}
	info, err := readInfo(f)
	switch {
	case errors.Is(err, errNoMagic) && fs.Keys.Strict():
		err = ErrPlaintext
	case errors.Is(err, errNoMagic):
		return f, nil
	case err == nil:
		var r *reader
		if r, err = newReader(f, info, fs.Keys); err == nil {
			return r, nil
		}
	}
	return nil, errors.Join(vfs.PathError("open", name, err), f.Close())
}

// fileInfo is the start of an encrypted file, before the pieces.
type fileInfo struct {
	header []byte // the header that the Info covers
	info   []byte
	text   []byte // the keyring
	begin  int64  // offset of the first piece
}

var errNoMagic = errors.New("the file is not encrypted")

// readInfo reads the header of a file. The error is errNoMagic, a *FormatError, or an I/O error.
func readInfo(f vfs.File) (i fileInfo, err error) {
	head := make([]byte, fileHeadBytes+InfoBytes)
	n, err := f.ReadAt(head, 0)
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return i, err
	case n < len(fileMagic) || string(head[:len(fileMagic)]) != fileMagic:
		return i, errNoMagic
	case n < len(head):
		return i, &FormatError{Reason: "the file ends inside its header", Damaged: true}
	}
	keyring := binary.LittleEndian.Uint32(head[12:])
	if version := binary.LittleEndian.Uint32(head[8:]); version != fileVersion {
		return i, &FormatError{Reason: fmt.Sprintf("version %d of an encrypted file is not known to this release", version)}
	}
	if keyring > maxKeyring {
		return i, &FormatError{Reason: fmt.Sprintf("a keyring of %d bytes", keyring), Damaged: true}
	}
	i.text = make([]byte, keyring)
	switch n, err := f.ReadAt(i.text, int64(len(head))); {
	case err != nil && !errors.Is(err, io.EOF):
		return i, err
	case n < len(i.text):
		return i, &FormatError{Reason: "the file ends inside its keyring", Damaged: true}
	}
	i.header = append(head[:fileHeadBytes:fileHeadBytes], i.text...)
	i.info = head[fileHeadBytes:]
	i.begin = int64(len(head)) + int64(keyring)
	return i, nil
}

// ReadKeyring returns the data key number of a file that FS wrote, and the keyring stored in that file. Both
// are zero for a plaintext file. ReadKeyring needs no key.
func ReadKeyring(fsys vfs.FS, name string) (number uint32, keyring []byte, err error) {
	f, err := fsys.Open(name)
	if err != nil {
		return 0, nil, err
	}
	i, err := readInfo(f)
	if err == nil {
		number, err = DataKeyNumber(i.header, i.info)
	}
	if errors.Is(err, errNoMagic) {
		return 0, nil, f.Close()
	}
	return number, i.text, errors.Join(err, f.Close())
}

// Verify checks all checksums of an encrypted file that FS wrote. It needs no key. The error of a
// damaged file is a *FormatError.
func Verify(fsys vfs.FS, name string) error {
	f, err := fsys.Open(name)
	if err != nil {
		return err
	}
	if err := verify(f); err != nil {
		return errors.Join(vfs.PathError("verify", name, err), f.Close())
	}
	return f.Close()
}

func verify(f vfs.File) error {
	i, err := readInfo(f)
	if err != nil {
		return err
	}
	if _, err := DataKeyNumber(i.header, i.info); err != nil {
		return err
	}
	r, err := newKeyReader(f, i, nil)
	if err != nil {
		return err
	}
	for piece := int64(0); piece == 0 || piece*pieceBytes < r.size; piece++ {
		if _, err := r.checked(piece, min(pieceBytes, r.size-piece*pieceBytes)); err != nil {
			return err
		}
	}
	return nil
}
