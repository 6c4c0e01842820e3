package reencrypt

import (
	"errors"
	"io/fs"
	"path"
	"strings"

	"keelson/internal/base/vfs"
	"keelson/internal/ops/adopt"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// Survey maps each data key number to its use in a data directory. Number 0 stands for plaintext.
type Survey map[uint32]Use

// Use is a count of files and their total size in bytes, including preallocated space.
type Use struct {
	Files int64
	Bytes int64
}

func (s Survey) add(number uint32, files, bytes int64) {
	u := s[number]
	s[number] = Use{u.Files + files, u.Bytes + bytes}
}

// Sum returns the total use of the data keys for which the match function returns true.
func (s Survey) Sum(match func(number uint32) bool) (sum Use) {
	for number, u := range s {
		if match(number) {
			sum.Files += u.Files
			sum.Bytes += u.Bytes
		}
	}
	return sum
}

// Look surveys a data directory by reading the headers of all files that contain keys or values. It
// needs no encryption key, and is safe to call while the member is running.
func Look(fsys vfs.FS, dirs datadir.Dirs) (Survey, error) {
	s := Survey{}
	logs, err := wal.KeyUses(fsys, dirs.WAL)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for number, u := range logs {
		s.add(number, int64(u.Files), u.Bytes)
	}
	if err := s.whole(fsys, dirs.Checkpoints, ".ckpt", ".index", ".broken"); err != nil {
		return nil, err
	}
	names, err := fsys.List(dirs.Member)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if !revlog.IsDirName(name) {
			continue
		}
		dir := path.Join(dirs.Member, name)
		values, err := revlog.KeyUses(fsys, dir)
		if errors.Is(err, fs.ErrNotExist) {
			continue // replaced by a received snapshot in the meantime
		}
		if err != nil {
			return nil, err
		}
		for number, u := range values {
			s.add(number, int64(u.Files), u.Bytes)
		}
		// Sidecars are encrypted under the keys of their segments, and replaced with them.
		if err := s.whole(fsys, dir, ".db"); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// whole adds the files in dir that have one of the given suffixes. Such files are written once, sequentially.
func (s Survey) whole(fsys vfs.FS, dir string, suffixes ...string) error {
	names, err := fsys.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		for _, suffix := range suffixes {
			if !strings.HasSuffix(name, suffix) {
				continue
			}
			name := path.Join(dir, name)
			info, err := fsys.Stat(name)
			var number uint32
			if err == nil {
				number, _, err = encryption.ReadKeyring(fsys, name)
			}
			var damaged *encryption.FormatError
			if errors.Is(err, fs.ErrNotExist) || errors.As(err, &damaged) {
				continue // deleted meanwhile, or damaged
			}
			if err != nil {
				return err
			}
			s.add(number, 1, info.Size)
		}
	}
	return nil
}

// Originals returns the plaintext files that an adoption or a repair has kept. Only the operator
// removes them.
func Originals(fsys vfs.FS, dirs datadir.Dirs) (u Use) {
	old, _ := adopt.Original(fsys, dirs)
	u.addTree(fsys, old.Checkpoints)
	u.addTree(fsys, old.WAL)
	for _, dir := range dirs.Replaced(fsys) {
		// A repair stores the keyring with the files of an encrypted member.
		if _, err := fsys.Stat(path.Join(dir, keyring.FileName)); err != nil {
			u.addTree(fsys, dir)
		}
	}
	return u
}

// addTree counts all files below dir, which may be missing.
func (u *Use) addTree(fsys vfs.FS, dir string) {
	names, _ := fsys.List(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := fsys.Stat(name)
		switch {
		case err != nil:
		case info.IsDir:
			u.addTree(fsys, name)
		default:
			u.Files++
			u.Bytes += info.Size
		}
	}
}
