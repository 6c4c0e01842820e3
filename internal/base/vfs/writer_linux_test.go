package vfs

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestHasWriter(t *testing.T) {
	name := filepath.Join(t.TempDir(), "db")
	writer, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_RDLCK)
	if err == unix.EINVAL {
		t.Skip("the file system has no leases")
	}
	if !hasWriter(f) {
		t.Error("hasWriter is false while a writer has the file open")
	}
	writer.Close()
	if hasWriter(f) {
		t.Error("hasWriter is true after the writer has closed the file")
	}
}
