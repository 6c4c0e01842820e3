package etcdctl

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
)

// outFile is an output file that is replaced atomically. Until commit, the data goes to NAME.part, a new file
// that only the user can read. Pipes, devices and open descriptors (/dev/stdout, /dev/fd/3) are written
// directly.
type outFile struct {
	*os.File
	target string // the file to replace; empty for direct writes
}

// createOut opens name for output. If name is a symbolic link, the link's target is replaced.
func createOut(name string) (*outFile, error) {
	target := name
	for range maxLinks {
		if fd, ok := descriptor(target); ok {
			return &outFile{File: os.NewFile(fd, name)}, nil
		}
		next, err := os.Readlink(target)
		if err != nil {
			break // not a link, or does not exist
		}
		if !filepath.IsAbs(next) {
			// Do not clean the path, because the directory may be a symbolic link.
			next = filepath.Dir(target) + string(filepath.Separator) + next
		}
		target = next
	}
	if st, err := os.Stat(target); err == nil && !st.Mode().IsRegular() {
		f, err := os.OpenFile(target, os.O_WRONLY, 0)
		if err != nil {
			return nil, fmt.Errorf("could not open %s (%w)", target, err)
		}
		return &outFile{File: f}, nil
	}
	part := target + ".part"
	// An existing file is removed and never written to: another user may have created it.
	if err := os.Remove(part); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("could not remove an old %s (%w)", part, err)
	}
	f, err := os.OpenFile(part, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, fmt.Errorf("could not open %s (%w)", part, err)
	}
	return &outFile{f, target}, nil
}

// maxLinks is the maximum number of symbolic links to follow, as on Linux.
const maxLinks = 40

// descriptor returns the file descriptor that a name such as /dev/fd/3 refers to.
func descriptor(name string) (fd uintptr, ok bool) {
	if dir := filepath.Dir(name); runtime.GOOS == "windows" || dir != "/proc/self/fd" && dir != "/dev/fd" {
		return 0, false
	}
	n, err := strconv.ParseUint(filepath.Base(name), 10, 31)
	return uintptr(n), err == nil
}

// commit makes the file durable and renames it.
func (f *outFile) commit() error {
	if f.target == "" {
		return f.Close()
	}
	if err := f.Sync(); err != nil {
		return fmt.Errorf("could not fsync: %w", err)
	}
	if !f.inPlace() {
		return fmt.Errorf("%s was replaced while it was being written; is something else writing to the same file?", f.Name())
	}
	if err := f.Close(); err != nil {
		return fmt.Errorf("could not close file descriptor: %w", err)
	}
	if err := os.Rename(f.Name(), f.target); err != nil {
		return fmt.Errorf("could not rename %s to %s (%w)", f.Name(), f.target, err)
	}
	if err := syncDir(filepath.Dir(f.target)); err != nil {
		return fmt.Errorf("could not fsync directory: %w", err)
	}
	return nil
}

// discard closes the file after an error and removes NAME.part, unless another process has replaced it.
func (f *outFile) discard() error {
	ours := f.target != "" && f.inPlace()
	_ = f.Close() // it may be closed already
	if !ours {
		return nil
	}
	return os.Remove(f.Name())
}

// inPlace reports whether the name still refers to the open file.
func (f *outFile) inPlace() bool {
	own, err := f.Stat()
	if err != nil {
		return false
	}
	named, err := os.Lstat(f.Name())
	return err == nil && os.SameFile(own, named)
}

// sameFile reports whether the stream w writes to f.
func sameFile(f *os.File, w io.Writer) bool {
	stream, ok := childStream(w).(*os.File)
	if !ok {
		return false
	}
	a, err := f.Stat()
	if err != nil {
		return false
	}
	b, err := stream.Stat()
	return err == nil && os.SameFile(a, b)
}

// syncDir makes a rename durable. Windows cannot sync directories and does not need it.
func syncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}
