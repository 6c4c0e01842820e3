//go:build unix

package etcdctl

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// TestOutFileDirect checks that pipes and open descriptors are written directly rather than replaced.
func TestOutFileDirect(t *testing.T) {
	dir := t.TempDir()
	fifo := filepath.Join(dir, "fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	fd, err := syscall.Dup(int(w.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	toFD := filepath.Join(dir, "stdout")
	if err := os.Symlink(fmt.Sprintf("/dev/fd/%d", fd), toFD); err != nil {
		t.Fatal(err)
	}
	opened := make(chan *os.File)
	go func() {
		f, err := os.Open(fifo) // waits for a writer
		if err != nil {
			t.Error(err)
		}
		opened <- f
	}()
	if err := save(t, fifo, "bytes"); err != nil {
		t.Fatal(err)
	}
	reader := <-opened
	defer reader.Close()
	if err := save(t, toFD, "bytes"); err != nil {
		t.Fatal(err)
	}
	for _, f := range []*os.File{reader, r} {
		got := make([]byte, len("bytes"))
		if _, err := io.ReadFull(f, got); err != nil || string(got) != "bytes" {
			t.Errorf("read %q, %v; want \"bytes\"", got, err)
		}
	}
	if st, err := os.Lstat(fifo); err != nil || st.Mode()&os.ModeNamedPipe == 0 {
		t.Errorf("the fifo became %v %v", st.Mode(), err)
	}
	if names, err := os.ReadDir(dir); err != nil || len(names) != 2 {
		t.Errorf("ReadDir = %v, %v; want 2 entries", names, err)
	}
}
