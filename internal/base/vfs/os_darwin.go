package vfs

import "errors"

// syncData uses os.File.Sync, which flushes the drive's cache (F_FULLFSYNC); fsync does not on
// macOS.
func (f *osFile) syncData() error { return wrapOS(f.f.Sync()) }

// allocate always returns errors.ErrUnsupported, so Preallocate falls back to writing zeros.
func (f *osFile) allocate(int64) error { return errors.ErrUnsupported }

func (f *osFile) tryLock() error { return f.flock() }

// resident is not implemented.
func resident([]byte) bool { return true }
