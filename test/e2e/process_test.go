package e2e

import (
	"os/exec"
	"testing"

	"keelson/test/harness"
)

// process is a harness.Process under the short names that this package's tests use.
type process struct {
	cmd    *exec.Cmd
	log    *logTail
	exited <-chan struct{}
}

func wrapProcess(p *harness.Process) *process {
	return &process{cmd: p.Cmd, log: &logTail{p.Log}, exited: p.Exited}
}

// startProcess starts a program and collects its output. The program is killed at the end of the test.
func startProcess(t testing.TB, cmd *exec.Cmd) *process {
	t.Helper()
	return wrapProcess(harness.Start(t, cmd))
}

// logTail is a harness.Log under the short names that this package's tests use.
type logTail struct{ *harness.Log }

func (l *logTail) all() string       { return l.String() }
func (l *logTail) tail(n int) string { return l.Tail(n) }

func (l *logTail) await(t testing.TB, text string) (line string, ok bool) {
	t.Helper()
	return l.Await(t, text)
}
