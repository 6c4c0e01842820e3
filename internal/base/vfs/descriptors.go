package vfs

import (
	"errors"
	"io"
	"syscall"
)

// Retrying is an FS that retries calls that failed because there were too many open files. Such
// a failure is temporary and has changed nothing. Without the retry, a log would fail
// permanently and stop a healthy member.
type Retrying struct {
	FS
	// Retry is called with such an error. It waits and then returns true to keep retrying, or false if
	// the member is stopping, in which case the call is attempted one last time.
	Retry func(err error) bool
}

// TooManyFiles reports whether the process or the system has too many open files.
func TooManyFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// try repeats a call until it no longer fails for lack of file descriptors.
func (p *Retrying) try(call func() error) error {
	for {
		err := call()
		if !TooManyFiles(err) {
			return err
		}
		if !p.Retry(err) {
			return call()
		}
	}
}

func (p *Retrying) open(open func(string) (File, error), name string) (f File, err error) {
	err = p.try(func() error {
		f, err = open(name)
		return err
	})
	return f, err
}

// Create implements FS.
func (p *Retrying) Create(name string) (File, error) { return p.open(p.FS.Create, name) }

// Open implements FS.
func (p *Retrying) Open(name string) (File, error) { return p.open(p.FS.Open, name) }

// OpenReadWrite implements FS.
func (p *Retrying) OpenReadWrite(name string) (File, error) { return p.open(p.FS.OpenReadWrite, name) }

// RemoveAll implements FS.
func (p *Retrying) RemoveAll(name string) error {
	return p.try(func() error { return p.FS.RemoveAll(name) })
}

// List implements FS.
func (p *Retrying) List(dir string) (names []string, err error) {
	err = p.try(func() error {
		names, err = p.FS.List(dir)
		return err
	})
	return names, err
}

// SyncDir implements FS. It opens the directory.
func (p *Retrying) SyncDir(dir string) error {
	return p.try(func() error { return p.FS.SyncDir(dir) })
}

// Lock implements FS.
func (p *Retrying) Lock(name string) (lock io.Closer, err error) {
	err = p.try(func() error {
		lock, err = p.FS.Lock(name)
		return err
	})
	return lock, err
}

// removeInSteps implements stepRemover. It needs no retry, because if no descriptor is available, the file
// is simply removed in one step.
func (p *Retrying) removeInSteps(name string) error { return RemoveLarge(p.FS, name) }

// confine implements confiner.
func (p *Retrying) confine(root string) FS { return &Retrying{Confine(p.FS, root), p.Retry} }
