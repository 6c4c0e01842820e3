package revlog

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// KeyUse describes how much data is stored under one data key.
type KeyUse struct {
	Files int
	Bytes int64 // length of the files, preallocated space included
}

// KeyUses returns the use of each data key by the segments in dir. Key 0 stands for plaintext. It
// needs no key, and the log may be open. Segments whose header is damaged are not counted.
func KeyUses(fsys vfs.FS, dir string) (map[uint32]KeyUse, error) {
	names, err := fsys.List(dir)
	if err != nil {
		return nil, fmt.Errorf("revlog: %w", err)
	}
	uses := map[uint32]KeyUse{}
	for _, name := range names {
		id, suffix, ok := parseName(name)
		if !ok || suffix != segmentSuffix {
			continue
		}
		number, bytes, err := keyUse(fsys, segmentName(dir, id), id)
		var damaged *encryption.FormatError
		switch {
		case errors.Is(err, fs.ErrNotExist), errors.As(err, &damaged): // deleted meanwhile
			continue
		case err != nil:
			return nil, fmt.Errorf("revlog: %w", err)
		}
		u := uses[number]
		uses[number] = KeyUse{u.Files + 1, u.Bytes + bytes}
	}
	return uses, nil
}

// keyUse returns a segment file's data key number, which is 0 for plaintext, and the file's length.
func keyUse(fsys vfs.FS, name string, id uint64) (number uint32, bytes int64, err error) {
	f, err := fsys.Open(name)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if bytes, err = f.Size(); err != nil {
		return 0, 0, err
	}
	head := make([]byte, encryptedHeaderBytes)
	n, rerr := f.ReadAt(head, 0)
	if rerr != nil && !errors.Is(rerr, io.EOF) { // a short file has a damaged header
		return 0, 0, rerr
	}
	if why := checkHeader(head[:n], id); why != "" {
		return 0, 0, &encryption.FormatError{Reason: why, Damaged: true}
	}
	if isEncrypted(head) {
		number, err = encryption.DataKeyNumber(head[:headerBytes], head[headerBytes:])
	}
	return number, bytes, err
}
