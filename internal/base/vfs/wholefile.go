package vfs

import (
	"errors"
	"fmt"
)

// ReadFile returns the content of a file. If it is longer than maxBytes, it returns an error
// and allocates nothing.
func ReadFile(fsys FS, name string, maxBytes int64) ([]byte, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	data, err := readWhole(f, maxBytes)
	return data, errors.Join(err, f.Close())
}

func readWhole(f File, maxBytes int64) ([]byte, error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > maxBytes {
		return nil, PathError("read", f.Name(), fmt.Errorf("%d bytes, at most %d expected", size, maxBytes))
	}
	data := make([]byte, size)
	if n, err := f.ReadAt(data, 0); n < len(data) {
		return nil, err
	}
	return data, nil
}

// WriteFile creates a file with the given data and syncs it. The name is durable only after SyncDir, and a
// crash before then may leave any part of the file. To replace an existing file, write to another name
// and then rename.
func WriteFile(fsys FS, name string, data []byte) error {
	f, err := fsys.Create(name)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(data, 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// Replace atomically replaces name with f, a newly written file in the same directory. It syncs and
// closes f, renames it to name, and syncs the directory, so a crash leaves either the complete old file
// or the complete new one. err is the result of writing f. If err is not nil or the sync fails, f is
// deleted instead and the old file is unchanged.
func Replace(fsys FS, f File, name string, err error) error {
	if err == nil {
		err = f.SyncData()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, fsys.Remove(f.Name()))
	}
	return Move(fsys, f.Name(), name)
}
