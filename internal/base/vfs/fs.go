package vfs

import (
	"errors"
	"io"
	"io/fs"
)

// Errors that any FS may return, in addition to fs.ErrNotExist and fs.ErrExist. They are wrapped in
// *fs.PathError if there is a path.
var (
	// ErrNoSpace means that the disk or the quota is full (ENOSPC, EDQUOT).
	ErrNoSpace = errors.New("no space left on device")
	// ErrLocked means that another process or another File has the lock.
	ErrLocked = errors.New("file is locked by another process")
	// ErrNotRegular means that a name is a special file, or a symbolic link where none is allowed.
	ErrNotRegular = errors.New("it is a symbolic link or a special file, which is not allowed here; move it away")
)

// Info is the result of Stat.
type Info struct {
	Size  int64
	IsDir bool
	Mode  fs.FileMode
	// Volume identifies the file system that a directory is on. It is 0 for files, and if the file system
	// is unknown.
	Volume uint64
}

// FS is a file system. Names use '/' on every platform. All methods may be called from any
// goroutine.
//
// Create, OpenReadWrite and Lock return ErrNotRegular if the last element of the name is a symbolic link, because
// whoever can write to a directory could otherwise have any file overwritten. They and Open also return that error
// for a special file such as a named pipe, which could block forever.
type FS interface {
	// Create creates an empty file with mode 0600, open for reading and writing. An existing
	// file is truncated.
	Create(name string) (File, error)
	// Open opens an existing file for reading.
	Open(name string) (File, error)
	// OpenReadWrite opens an existing file for reading and writing.
	OpenReadWrite(name string) (File, error)
	// Remove removes a file or an empty directory.
	Remove(name string) error
	// RemoveAll removes a directory and its contents. It is not an error if the directory does not exist.
	RemoveAll(name string) error
	// Rename atomically renames oldName to newName and replaces an existing file. It is durable
	// after SyncDir of newName's directory.
	Rename(oldName, newName string) error
	// MkdirAll creates a directory and its parents with mode 0700.
	MkdirAll(dir string) error
	// List returns the base names in a directory, sorted.
	List(dir string) ([]string, error)
	// Stat describes a file or directory.
	Stat(name string) (Info, error)
	// SyncDir makes the creation, renaming and removal of entries in dir durable.
	SyncDir(dir string) error
	// Lock creates the named file if it is missing and locks it exclusively. It does not wait, but returns
	// ErrLocked if the file is already locked. Closing the result releases the lock.
	Lock(name string) (io.Closer, error)
	// FreeBytes returns the free space on the file system of dir.
	FreeBytes(dir string) (int64, error)
}

// File is an open file. ReadAt, WriteAt, Sync and SyncData may be called from
// any goroutine at the same time.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Name returns the name that the file was opened with.
	Name() string
	// Size returns the current length in bytes.
	Size() (int64, error)
	// Truncate sets the length. Added bytes are zero.
	Truncate(size int64) error
	// Sync makes content and metadata durable. After an error any byte written since the last
	// success may be lost, so the caller must not retry.
	Sync() error
	// SyncData makes the content durable, and the metadata that is needed to read it
	// (fdatasync).
	SyncData() error
	// Preallocate reserves disk space for [0, size) and extends the file to size with zeros, so
	// that later writes there cannot fail with ErrNoSpace. After an error the length is
	// unchanged.
	Preallocate(size int64) error
	// TryLock locks the whole file exclusively, with the same kind of lock as etcd (an
	// open-file-description lock on Linux). The error is ErrLocked if the file is locked. Close
	// unlocks it.
	TryLock() error
	// Map returns the first size bytes as read-only memory, which is valid until unmap is called. The ok
	// result is false on platforms without memory mapping; use ReadAt there. The mapping is tuned for random
	// reads; see WillNeed.
	Map(size int64) (data []byte, unmap func() error, ok bool, err error)
}
