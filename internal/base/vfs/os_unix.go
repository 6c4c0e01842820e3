//go:build linux || darwin

package vfs

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

const mapSupported = true

// Flags for opening files.
const (
	noFollow = unix.O_NOFOLLOW
	noWait   = unix.O_NONBLOCK
)

// setBlocking undoes noWait, which a file system in user space might apply to reads and writes.
func setBlocking(fd uintptr) error { return unix.SetNonblock(int(fd), false) }

// isNoSpace reports whether err means a full disk or quota.
func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func syncDir(dir string) error {
	d, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func syncOpenDir(d *os.File) error { return d.Sync() }

func volumeOf(st os.FileInfo) uint64 { return uint64(st.Sys().(*syscall.Stat_t).Dev) }

func ownerOf(st os.FileInfo) owner {
	sys := st.Sys().(*syscall.Stat_t)
	return owner{int(sys.Uid), int(sys.Gid)}
}

func freeBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, err
	}
	return int64(st.Bavail) * int64(st.Bsize), nil
}

// mapFile maps the first size bytes. size is positive and within the file.
func (f *osFile) mapFile(size int64) (data []byte, unmap func() error, ok bool, err error) {
	err = f.control("mmap", func(fd uintptr) error {
		var err error
		data, err = unix.Mmap(int(fd), 0, int(size), unix.PROT_READ, unix.MAP_SHARED)
		return err
	})
	if err != nil {
		return nil, nil, false, err
	}
	_ = unix.Madvise(data, unix.MADV_RANDOM) // see advice.go
	return data, func() error { return unix.Munmap(data) }, true, nil
}

// willNeed implements WillNeed. data starts at a page boundary.
func willNeed(data []byte) { _ = unix.Madvise(data, unix.MADV_WILLNEED) }

// flock locks the file on platforms without open-file-description locks.
func (f *osFile) flock() error {
	var errno error
	err := f.raw.Control(func(fd uintptr) {
		errno = unix.Flock(int(fd), unix.LOCK_EX|unix.LOCK_NB)
	})
	switch {
	case err != nil:
		return err
	case errors.Is(errno, unix.EWOULDBLOCK):
		return ErrLocked
	}
	return errno
}
