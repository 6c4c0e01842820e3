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

// SyncError hides ErrNoSpace in the error from a sync, because callers retry after ErrNoSpace. Retrying a
// sync is unsafe: the kernel may have dropped the data, and the second sync would still succeed.
func SyncError(err error) error {
	if errors.Is(err, ErrNoSpace) {
		return errors.New(err.Error())
	}
	return err
}

// SyncParents makes the path to dir durable, since any part of it may be new. It reports only I/O errors
// and a lack of space or descriptors, because directories created by others may be read-only or unreadable.
func SyncParents(fsys FS, dir string) error {
	for parent := path.Dir(dir); parent != dir; dir, parent = parent, path.Dir(parent) {
		if err := fsys.SyncDir(parent); errors.Is(err, syscall.EIO) || errors.Is(err, ErrNoSpace) || TooManyFiles(err) {
			return SyncError(err)
		}
	}
	return nil
}
