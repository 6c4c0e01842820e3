package observability

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/base/clock"
)

// TestJournal logs to a private journald, from a process that has a private /run.
func TestJournal(t *testing.T) {
	const inside = "KEELSON_TEST_JOURNAL"
	if os.Getenv(inside) == "" {
		c := exec.CommandContext(t.Context(), "unshare", "--user", "--map-root-user", "--mount", "sh", "-ec",
			`mount -t tmpfs none /run; mkdir -p /run/systemd/journal; exec "$0" -test.run='^TestJournal$'`, os.Args[0])
		c.Env = append(os.Environ(), inside+"=1")
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("running the test in a new namespace: %v\n%s", err, out)
		}
		return
	}
	o := LogOptions{Level: "info", Format: "console", Outputs: []string{"systemd/journal"}, Clock: clock.Real{}}
	if _, err := NewLog(o); err == nil || !strings.HasPrefix(err.Error(), "can't find journal (") {
		t.Fatalf("NewLog without journald: got error %v, want \"can't find journal\"", err)
	}
	const socket = "/run/systemd/journal/socket"
	var lg *Log
	// the second time journald was started again
	for level, priority := range map[zapcore.Level]string{zap.WarnLevel: "PRIORITY=4", zap.ErrorLevel: "PRIORITY=3"} {
		conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
		must(t, err)
		if lg == nil {
			if lg, err = NewLog(o); err != nil {
				t.Fatal(err)
			}
			defer lg.Close()
		}
		lg.Debug("no")
		lg.Log(level, "yes")
		buf := make([]byte, 4096)
		n, err := conn.Read(buf)
		must(t, err)
		fields := strings.Split(string(bytes.TrimSpace(buf[:n])), "\n")
		for _, want := range []string{priority, "PACKAGE=observability", "SYSLOG_IDENTIFIER=etcd"} {
			if !slices.Contains(fields, want) {
				t.Errorf("no %s in %q", want, fields)
			}
		}
		if !strings.HasPrefix(fields[1], `MESSAGE={"level":"`+level.String()+`"`) ||
			!strings.Contains(fields[1], `"msg":"yes"`) {
			t.Errorf("journal field = %q, want a MESSAGE with level %s and msg \"yes\"", fields[1], level.String())
		}
		conn.Close()
		must(t, os.Remove(socket))
	}
}
