package vfs

import (
	"errors"
	"path"
	"syscall"
)

// Move renames a file within a directory and syncs the directory.
func Move(fsys FS, from, to string) error {
	if err := fsys.Rename(from, to); err != nil {
		return err
	}
	return SyncError(fsys.SyncDir(path.Dir(to)))
}

// SyncError hides ErrNoSpace in the error of a sync, because callers try again after that one. But the
// kernel may have dropped the data, and a second sync would succeed.
func SyncError(err error) error {
	if errors.Is(err, ErrNoSpace) {
		return errors.New(err.Error())
	}
	return err
}

// SyncParents makes the path to a directory durable. Any part of it may be new. It returns only I/O errors
// and a lack of space or descriptors: directories that others have created may be read-only or unreadable.
func SyncParents(fsys FS, dir string) error {
	for parent := path.Dir(dir); parent != dir; dir, parent = parent, path.Dir(parent) {
		if err := fsys.SyncDir(parent); errors.Is(err, syscall.EIO) || errors.Is(err, ErrNoSpace) || TooManyFiles(err) {
			return SyncError(err)
		}
	}
	return nil
}
