package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Modes of new files and directories: only the member's user may read them.
const (
	fileMode fs.FileMode = 0o600
	dirMode  fs.FileMode = 0o700
)

// OS is the operating system's file system.
type OS struct {
	owner owner // owner of new files and directories; see WithOwnerOf
}

var _ FS = OS{}

// Create implements FS.
func (fsys OS) Create(name string) (File, error) {
	return fsys.owner.create(name, os.O_RDWR|os.O_TRUNC)
}

// Open implements FS.
func (OS) Open(name string) (File, error) {
	return openOS(name, os.O_RDONLY)
}

// OpenReadWrite implements FS.
func (OS) OpenReadWrite(name string) (File, error) {
	return openOS(name, os.O_RDWR)
}

// Remove implements FS.
func (OS) Remove(name string) error {
	return wrapOS(os.Remove(filepath.FromSlash(name)))
}

// RemoveAll implements FS.
func (OS) RemoveAll(name string) error {
	return wrapOS(os.RemoveAll(filepath.FromSlash(name)))
}

// Rename implements FS.
func (OS) Rename(oldName, newName string) error {
	return wrapOS(os.Rename(filepath.FromSlash(oldName), filepath.FromSlash(newName)))
}

// MkdirAll implements FS.
func (fsys OS) MkdirAll(dir string) error {
	return wrapOS(fsys.owner.mkdirAll(filepath.FromSlash(dir)))
}

// List implements FS.
func (OS) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(filepath.FromSlash(dir))
	if err != nil {
		return nil, wrapOS(err)
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, nil
}

// Stat implements FS.
func (OS) Stat(name string) (Info, error) {
	st, err := os.Stat(filepath.FromSlash(name))
	if err != nil {
		return Info{}, wrapOS(err)
	}
	return infoOf(st), nil
}

func infoOf(st fs.FileInfo) Info {
	info := Info{Size: st.Size(), IsDir: st.IsDir(), Mode: st.Mode()}
	if info.IsDir {
		info.Volume = volumeOf(st)
	}
	return info
}

// SyncDir implements FS.
func (OS) SyncDir(dir string) error {
	return wrapOS(syncDir(filepath.FromSlash(dir)))
}

// Lock implements FS.
func (fsys OS) Lock(name string) (io.Closer, error) {
	f, err := fsys.owner.create(name, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	if err := f.TryLock(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// FreeBytes implements FS.
func (OS) FreeBytes(dir string) (int64, error) {
	n, err := freeBytes(filepath.FromSlash(dir))
	if err != nil {
		return 0, PathError("statfs", dir, err)
	}
	return n, nil
}

// osFile is an open file. It is immutable; the kernel serializes concurrent calls.
type osFile struct {
	f    *os.File
	raw  syscall.RawConn // keeps the descriptor from being reused during a call
	name string
}

func openOS(name string, flag int) (*osFile, error) {
	native, stat := filepath.FromSlash(name), os.Stat
	if flag != os.O_RDONLY {
		flag, stat = flag|noFollow, os.Lstat
	}
	// This check gives a clear error and keeps devices from being opened. If the file is exchanged after the check,
	// the flags and the second check in openChecked still protect the caller.
	st, err := stat(native)
	if err == nil && isSpecial(st) && flag&os.O_EXCL == 0 {
		return nil, PathError("open", name, ErrNotRegular)
	}
	return openChecked(name, flag, func(flag int) (*os.File, error) { return os.OpenFile(native, flag, fileMode) })
}

// isSpecial reports whether a file is a symbolic link, a pipe, a socket or a device. The null device does not
// count, because it is a common way to name an empty file.
func isSpecial(st fs.FileInfo) bool {
	if st.Mode()&fs.ModeDevice != 0 {
		null, err := os.Stat(os.DevNull)
		return err != nil || !os.SameFile(st, null)
	}
	return st.Mode()&(fs.ModeSymlink|fs.ModeNamedPipe|fs.ModeSocket) != 0
}

// openChecked opens a file with the given function, without waiting for a pipe, and rejects special files.
func openChecked(name string, flag int, open func(flag int) (*os.File, error)) (*osFile, error) {
	f, err := open(flag | noWait)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		// Another process has a lease, which only a regular file can have. The kernel limits this wait.
		f, err = open(flag)
	}
	if err != nil {
		return nil, wrapOS(err)
	}
	st, err := f.Stat()
	if err == nil && isSpecial(st) {
		err = PathError("open", name, ErrNotRegular)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	raw, err := f.SyscallConn()
	if err != nil {
		return nil, errors.Join(wrapOS(err), f.Close())
	}
	file := &osFile{f: f, raw: raw, name: name}
	if err := file.control("open", setBlocking); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return file, nil
}

// FollowLinks returns the name of the file that a symbolic link leads to, or the name itself if there is no such
// file. It is for output files that the user has named, such as /dev/stdout.
func FollowLinks(fsys FS, name string) string {
	if _, ok := fsys.(OS); !ok {
		return name
	}
	target, err := filepath.EvalSymlinks(filepath.FromSlash(name))
	if err != nil {
		return name
	}
	return filepath.ToSlash(target)
}

func (f *osFile) Name() string { return f.name }

func (f *osFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.f.ReadAt(p, off)
	if err == io.EOF {
		return n, err
	}
	return n, wrapOS(err)
}

func (f *osFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.f.WriteAt(p, off)
	return n, wrapOS(err)
}

func (f *osFile) Close() error { return wrapOS(f.f.Close()) }

func (f *osFile) Size() (int64, error) {
	st, err := f.f.Stat()
	if err != nil {
		return 0, wrapOS(err)
	}
	return st.Size(), nil
}

func (f *osFile) Truncate(size int64) error { return wrapOS(f.f.Truncate(size)) }

func (f *osFile) Sync() error { return wrapOS(f.f.Sync()) }

func (f *osFile) SyncData() error { return f.syncData() }

// Preallocate implements File. It writes zeros if the file system cannot reserve space.
func (f *osFile) Preallocate(size int64) error {
	old, err := f.Size()
	if err != nil {
		return err
	}
	if size <= 0 {
		return nil
	}
	err = f.allocate(size)
	if errors.Is(err, errors.ErrUnsupported) {
		err = f.writeZeros(old, size)
	}
	if err != nil {
		// A partial allocation may have extended the file.
		return errors.Join(err, f.restoreLength(old))
	}
	return nil
}

// restoreLength restores the length after a failed Preallocate.
func (f *osFile) restoreLength(size int64) error {
	now, err := f.Size()
	if err != nil || now <= size {
		return err
	}
	return f.Truncate(size)
}

// zeroChunkBytes is large enough to make the system call overhead negligible.
const zeroChunkBytes = 256 << 10

// writeZeros extends the file by writing zeros to the range [from, size), which allocates blocks on every
// file system.
func (f *osFile) writeZeros(from, size int64) error {
	if from >= size {
		return nil
	}
	zeros := make([]byte, min(zeroChunkBytes, size-from))
	for from < size {
		n, err := f.WriteAt(zeros[:min(int64(len(zeros)), size-from)], from)
		if err != nil {
			return err
		}
		from += int64(n)
	}
	return nil
}

func (f *osFile) TryLock() error {
	err := f.tryLock()
	if err != nil {
		return PathError("lock", f.name, err)
	}
	return nil
}

func (f *osFile) Map(size int64) (data []byte, unmap func() error, ok bool, err error) {
	length, err := f.Size()
	if err != nil {
		return nil, nil, false, err
	}
	if size < 0 || size > length || int64(int(size)) != size {
		return nil, nil, false, PathError("mmap", f.name,
			fmt.Errorf("requested %d bytes, but the file has %d: %w", size, length, io.ErrUnexpectedEOF))
	}
	if size == 0 { // the kernel rejects empty mappings
		return []byte{}, func() error { return nil }, mapSupported, nil
	}
	return f.mapFile(size)
}

// control passes the file descriptor to the given function, and wraps any error with op and the file name.
func (f *osFile) control(op string, call func(fd uintptr) error) error {
	var callErr error
	if err := f.raw.Control(func(fd uintptr) { callErr = call(fd) }); err != nil {
		return PathError(op, f.name, err)
	}
	if callErr != nil {
		return PathError(op, f.name, callErr)
	}
	return nil
}

// PathError wraps err with the operation and the name, as every FS must. A full disk becomes
// ErrNoSpace.
func PathError(op, name string, err error) error {
	return &fs.PathError{Op: op, Path: name, Err: spaceError(err)}
}

// wrapOS replaces the platform's disk-full error with ErrNoSpace, preserving the operation and the path.
func wrapOS(err error) error {
	if err == nil || !isNoSpace(err) {
		return err
	}
	var p *fs.PathError
	if errors.As(err, &p) {
		return &fs.PathError{Op: p.Op, Path: p.Path, Err: spaceError(p.Err)}
	}
	var l *os.LinkError
	if errors.As(err, &l) {
		return &fs.PathError{Op: l.Op, Path: l.New, Err: spaceError(l.Err)}
	}
	return spaceError(err)
}

// spaceError wraps a disk-full error in ErrNoSpace. It keeps the platform's error text, so that the log
// distinguishes an exceeded quota from a full disk.
func spaceError(err error) error {
	if !isNoSpace(err) || errors.Is(err, ErrNoSpace) {
		return err
	}
	return fmt.Errorf("%w (%w)", ErrNoSpace, err)
}
