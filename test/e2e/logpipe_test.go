package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// stderrTo starts a member that logs to stderr and stdout. Its stderr is a named pipe, which the
// test has opened. The test reads stdout.
func stderrTo(t *testing.T, flag int) (m *member, pipe *os.File) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "stderr")
	if err := syscall.Mkfifo(name, 0o600); err != nil {
		t.Fatal(err)
	}
	pipe = must(os.OpenFile(name, flag|syscall.O_NONBLOCK, 0))(t)
	t.Cleanup(func() { pipe.Close() })
	m = newMember(t, filepath.Join(t.TempDir(), "data"), "--log-outputs=stdout,stderr")
	m.wrap = []string{"sh", "-c", `exec "$0" "$@" 2>"$PIPE"`}
	m.env = []string{"PIPE=" + name}
	return m, pipe
}

// TestStuckLogPipe checks that a member starts, serves and stops while its stderr is a full pipe that
// nothing reads, and that it counts the dropped lines.
func TestStuckLogPipe(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m, pipe := stderrTo(t, os.O_RDWR)
	raw := must(pipe.SyscallConn())(t)
	if err := raw.Write(func(fd uintptr) bool {
		for err := error(nil); !errors.Is(err, syscall.EAGAIN); {
			_, err = syscall.Write(int(fd), []byte("x"))
		}
		return true
	}); err != nil {
		t.Fatal(err)
	}
	m.start()
	if _, err := m.client().Put(testContext(t), "a", "1"); err != nil {
		t.Fatal(err)
	}
	if _, metrics := m.get("/metrics"); !strings.Contains(metrics, "\nkeelson_log_dropped_lines_total 0\n") {
		t.Error("no metric of dropped lines")
	}
	m.terminate()
}

// TestLogReaderEnds checks that the member still serves after the reader of stderr has ended.
func TestLogReaderEnds(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m, pipe := stderrTo(t, os.O_RDONLY)
	m.start()
	pipe.Close()
	ctx, c := testContext(t), m.client()
	put, err := c.Put(ctx, "a", "1")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Compact(ctx, put.Header.Revision); err != nil { // compactions are logged
		t.Fatal(err)
	}
	eventually(t, "lost lines are counted", func() bool {
		_, metrics := m.get("/metrics")
		return !strings.Contains(metrics, "\nkeelson_log_dropped_lines_total 0\n")
	})
	m.terminate()
}
