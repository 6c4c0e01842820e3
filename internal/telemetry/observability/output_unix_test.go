//go:build unix

package observability

import (
	"bufio"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"keelson/internal/testing/fakeclock"
)

// TestNamedPipeWithoutReader checks that startup does not wait for a named pipe to have a reader, even though
// opening the pipe does.
func TestNamedPipeWithoutReader(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	must(t, syscall.Mkfifo(path, 0o600))
	lg, err := NewLog(LogOptions{Level: "info", Outputs: []string{path}, Clock: fakeclock.New(time.Unix(0, 0))})
	must(t, err)
	lg.Info("early")
	reader, err := os.Open(path)
	must(t, err)
	defer reader.Close()
	if line, err := bufio.NewReader(reader).ReadString('\n'); err != nil || !strings.Contains(line, `"msg":"early"`) {
		t.Errorf("first line from the pipe = %q, %v; want the message \"early\"", line, err)
	}
	lg.Close()
}
