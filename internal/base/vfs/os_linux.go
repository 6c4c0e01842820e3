package vfs

import (
	"errors"
	"io"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"

	"keelson/internal/base/sysmon"
)

func (f *osFile) syncData() error {
	return f.control("fdatasync", fdatasync)
}

// fdatasync syncs a file, and lets other goroutines use the CPU meanwhile.
func fdatasync(fd uintptr) error {
	for {
		switch errno := sysmon.BlockingSyscall(unix.SYS_FDATASYNC, fd); errno {
		case 0:
			return nil
		case unix.EINTR: // this does not indicate a failed write, so retrying is safe
		default:
			return errno
		}
	}
}

// allocateAttempts limits the retries of an interrupted fallocate: tmpfs starts again after
// every signal, and a profiler sends a hundred per second.
const allocateAttempts = 20

// allocate reserves blocks with fallocate. errors.ErrUnsupported makes Preallocate write zeros.
func (f *osFile) allocate(size int64) error {
	return f.control("fallocate", func(fd uintptr) error {
		for range allocateAttempts {
			err := unix.Fallocate(int(fd), 0, 0, size)
			switch {
			case err == unix.EINTR:
				continue
			case errors.Is(err, errors.ErrUnsupported): // EOPNOTSUPP, ENOSYS
				return errors.ErrUnsupported
			}
			return err
		}
		return errors.ErrUnsupported
	})
}

// tryLock takes an open-file-description lock on the whole file, like etcd, or flock if that is
// not supported.
func (f *osFile) tryLock() error {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart}
	var errno error
	err := f.raw.Control(func(fd uintptr) {
		errno = unix.FcntlFlock(fd, unix.F_OFD_SETLK, &lock)
	})
	switch {
	case err != nil:
		return err
	case errors.Is(errno, unix.EAGAIN), errors.Is(errno, unix.EACCES):
		return ErrLocked
	case errors.Is(errno, unix.EINVAL):
		return f.flock()
	}
	return errno
}

// resident reports whether the first page of data is in the page cache.
func resident(data []byte) bool {
	var state [1]byte
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&data[0])), 1, uintptr(unsafe.Pointer(&state[0])))
	return errno != 0 || state[0]&1 == 1
}

func (f *osFile) StartWriteback(off, n int64) error {
	return f.control("sync_file_range", func(fd uintptr) error {
		return unix.SyncFileRange(int(fd), off, n, unix.SYNC_FILE_RANGE_WRITE)
	})
}

func (f *osFile) AwaitWriteback(off, n int64) error {
	return f.control("sync_file_range", func(fd uintptr) error {
		for {
			err := unix.SyncFileRange(
				int(fd),
				off,
				n,
				unix.SYNC_FILE_RANGE_WAIT_BEFORE|unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER,
			)
			switch {
			case err == unix.EINTR:
				continue
			case errors.Is(err, errors.ErrUnsupported), err == unix.ESPIPE: // not a regular file
				return nil
			}
			return err
		}
	})
}

// shrinkStepBytes is how much removeInSteps frees per step. The 99.9th percentile latency of syncs on
// another file was 12 ms when whole files were removed, 3 to 7 ms with steps of 1 and 4 MiB, and
// 2 to 3 ms with 256 KiB, which is barely more than with no removals. Smaller steps take too long in
// total, at 0.3 ms each.
const shrinkStepBytes = 512 << 10

// removeInSteps removes the name and then truncates the file step by step. Otherwise the kernel
// frees all pages and blocks at once when the file is closed, and holds the file system's
// journal meanwhile. A file with other links, or one that cannot be opened, is only removed.
func (fsys OS) removeInSteps(name string) error {
	f, err := openOS(name, os.O_RDWR)
	if err != nil {
		return fsys.Remove(name)
	}
	err = fsys.Remove(name)
	if err == nil {
		f.shrink()
	}
	return errors.Join(err, f.Close())
}

// shrink truncates a removed file in steps. It ignores errors: closing the file frees the rest.
func (f *osFile) shrink() {
	var st unix.Stat_t
	err := f.control("fstat", func(fd uintptr) error { return unix.Fstat(int(fd), &st) })
	if err != nil || st.Nlink > 0 {
		return
	}
	for size := st.Size - shrinkStepBytes; size > 0; size -= shrinkStepBytes {
		if f.Truncate(size) != nil {
			return
		}
	}
}
