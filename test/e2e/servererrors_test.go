package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"keelson/test/harness"
)

// TestServerErrors runs the server with invalid settings. It compares the exit code and the error with
// testdata/server-errors.txt, which records etcd's errors.
func TestServerErrors(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	s := newDocSession(t)
	taken := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	t.Cleanup(func() { taken.Close() })
	s.exports = append(s.exports,
		"PATH="+harness.BinDir()+":"+os.Getenv("PATH"), "TAKEN="+taken.Addr().String(), "NO_PROXY=*")
	text := string(must(os.ReadFile(filepath.Join("testdata", "server-errors.txt")))(t))
	// Each command gets two free ports.
	ports := "--listen-peer-urls=http://127.0.0.1:1 --initial-advertise-peer-urls=http://127.0.0.1:1 " +
		"--listen-client-urls=http://127.0.0.1:2 --advertise-client-urls=http://127.0.0.1:2"
	command := ""
	for i, line := range strings.Split(text, "\n") {
		if c, ok := strings.CutPrefix(line, "$ "); ok {
			command = c
		} else if line != "" && !strings.HasPrefix(line, "#") {
			line, command := line, command
			s.ports = map[string]string{"127.0.0.1:9": "127.0.0.1:9"}
			run := s.translate(strings.ReplaceAll(command, "$PORTS", ports))
			want := strings.NewReplacer(
				"127.0.0.1:1 ",
				s.ports["127.0.0.1:1"]+" ",
				"$TAKEN",
				taken.Addr().String(),
			).Replace(line + " ")
			s.home = t.TempDir()
			t.Run(fmt.Sprintf("line %d", i+1), func(t *testing.T) {
				if got := s.rejection(t, run); !matches(strings.TrimSpace(want), got) {
					t.Errorf("%s\n got %s\nwant %s", command, got, want)
				}
			})
		}
	}
}

// matches reports whether the actual text matches the wanted text, in which "..." stands for any text.
func matches(want, got string) bool {
	parts := strings.Split(want, "...")
	for i := range parts {
		parts[i] = regexp.QuoteMeta(parts[i])
	}
	return regexp.MustCompile("^(?s:" + strings.Join(parts, ".*") + ")$").MatchString(got)
}

// rejection returns the exit code and the error: the last line of the log, or the first line of the
// output if there is no log.
func (s *docSession) rejection(t *testing.T, line string) string {
	t.Helper()
	cmd := s.command(line)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	if strings.Contains(out.String(), "goroutine ") {
		t.Errorf("%s: there is a stack trace:\n%.2000s", line, out.String())
	}
	reason, _, _ := strings.Cut(strings.TrimSpace(out.String()), "\n")
	for l := range strings.Lines(out.String()) {
		var fields map[string]any
		if json.Unmarshal([]byte(l), &fields) == nil {
			reason = shortLine(fields)
		}
	}
	return fmt.Sprintf("%d: %s", cmd.ProcessState.ExitCode(), reason)
}

// shortLine returns a line of the log without values that change in each run.
func shortLine(fields map[string]any) string {
	text := fmt.Sprintf("%v | %v", fields["level"], fields["msg"])
	for _, always := range []string{"level", "msg", "ts", "caller", "stacktrace"} {
		delete(fields, always)
	}
	for _, k := range slices.Sorted(maps.Keys(fields)) {
		text += fmt.Sprintf(" | %s=%v", k, fields[k])
	}
	return text
}
