package vfs_test

import (
	"errors"
	"syscall"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

// TestRetrying checks that a call that fails for lack of file descriptors is retried until Retry returns
// false, and that all other errors are returned immediately.
func TestRetrying(t *testing.T) {
	faulty := memfs.NewFaulty(memfs.NewMem())
	waited := 0
	p := &vfs.Retrying{FS: faulty, Retry: func(err error) bool {
		waited++
		return waited < 100
	}}
	if err := p.MkdirAll("d"); err != nil {
		t.Fatal(err)
	}
	const times = 3
	for name, call := range map[string]func() error{
		"create":  func() error { f, err := p.Create("d/a"); return errors.Join(err, f.Close()) },
		"syncdir": func() error { return p.SyncDir("d") },
		"list":    func() error { _, err := p.List("d"); return err },
		"removal": func() error { return p.RemoveAll("d/b") },
	} {
		waited = 0
		rule := faulty.Inject(memfs.Rule{Op: memfs.OpAny, Err: syscall.EMFILE, Times: times})
		if err := call(); err != nil || waited != times {
			t.Errorf("%s: %v after %d times of waiting, want %d", name, err, waited, times)
		}
		rule.Remove()
	}
	faulty.Inject(memfs.Rule{Op: memfs.OpOpen, Err: syscall.ENFILE})
	if _, err := p.Open("d/a"); !errors.Is(err, syscall.ENFILE) || errors.Is(err, vfs.ErrNoSpace) {
		t.Errorf("Open after the last retry = %v, want ENFILE and not ErrNoSpace", err)
	}
	faulty.Clear()
	// The last attempt succeeds after Retry returned false.
	faulty.Inject(memfs.Rule{Op: memfs.OpSyncDir, Err: syscall.EMFILE, Times: 1})
	waited = 99
	if p.SyncDir("d") != nil {
		t.Error("there was no last attempt")
	}
	faulty.Inject(memfs.Rule{Op: memfs.OpSyncDir, Err: syscall.EIO})
	waited = 0
	if p.SyncDir("d") == nil || waited > 0 {
		t.Error("another error is waited for")
	}
}
