package vfs

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

const mapSupported = false

// Flags for opening files. Windows has no pipes among its files, and only openOS checks for links.
const (
	noFollow = 0
	noWait   = 0
)

func setBlocking(uintptr) error { return nil }

// isNoSpace reports whether err means a full disk or quota.
func isNoSpace(err error) bool {
	return errors.Is(err, windows.ERROR_DISK_FULL) ||
		errors.Is(err, windows.ERROR_HANDLE_DISK_FULL) ||
		errors.Is(err, windows.ERROR_DISK_QUOTA_EXCEEDED)
}

func (f *osFile) syncData() error { return wrapOS(f.f.Sync()) }

// syncDir does nothing: NTFS journals names, and directories cannot be flushed by ordinary
// processes.
func syncDir(string) error { return nil }

func syncOpenDir(*os.File) error { return nil }

func volumeOf(os.FileInfo) uint64 { return 0 }

func ownerOf(os.FileInfo) owner { return owner{} }

func freeBytes(dir string) (int64, error) {
	p, err := windows.UTF16PtrFromString(dir)
	if err != nil {
		return 0, err
	}
	var free uint64
	if err := windows.GetDiskFreeSpaceEx(p, &free, nil, nil); err != nil {
		return 0, err
	}
	return int64(free), nil
}

// allocate always returns errors.ErrUnsupported, so Preallocate falls back to writing zeros.
func (f *osFile) allocate(int64) error { return errors.ErrUnsupported }

// tryLock locks the first byte, like etcd.
func (f *osFile) tryLock() error {
	var errno error
	err := f.raw.Control(func(fd uintptr) {
		errno = windows.LockFileEx(windows.Handle(fd),
			windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY,
			0, 1, 0, new(windows.Overlapped))
	})
	switch {
	case err != nil:
		return err
	case errors.Is(errno, windows.ERROR_LOCK_VIOLATION), errors.Is(errno, windows.ERROR_IO_PENDING):
		return ErrLocked
	}
	return errno
}

// mapFile is not used on Windows, because a mapped file can be neither removed nor renamed.
func (f *osFile) mapFile(int64) ([]byte, func() error, bool, error) {
	return nil, nil, false, nil
}

// These are stubs, because files are never mapped on Windows.
func willNeed([]byte)      {}
func resident([]byte) bool { return true }
