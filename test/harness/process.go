package harness

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// Timeout limits every wait in this package. It should expire only if something hangs.
const Timeout = 60 * time.Second

// A Process is one run of a program, from startup to exit.
type Process struct {
	Cmd    *exec.Cmd
	Log    *Log            // the output streams that the caller did not redirect
	Exited <-chan struct{} // closed when Cmd.ProcessState is set and Log is complete
}

// Start starts cmd and returns at once. At the end of the test the process is killed, and the end of its log
// is printed if the test failed.
func Start(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p, err := Spawn(cmd, (*exec.Cmd).Start)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.cleanUp(t) })
	return p
}

// Spawn is like [Start] for a caller that kills the process itself. It starts cmd by calling start, which may
// do so on a particular thread, for example one in a network namespace.
func Spawn(cmd *exec.Cmd, start func(*exec.Cmd) error) (*Process, error) {
	exited := make(chan struct{})
	p := &Process{Cmd: cmd, Log: NewLog(), Exited: exited}
	if cmd.Stdout == nil {
		cmd.Stdout = p.Log
	}
	if cmd.Stderr == nil {
		cmd.Stderr = p.Log
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = DieWithParent()
	}
	if err := start(cmd); err != nil {
		return nil, err
	}
	go func() {
		_ = cmd.Wait() // ProcessState has the result
		p.Log.End()
		close(exited)
	}()
	return p, nil
}

func (p *Process) cleanUp(t testing.TB) {
	p.Kill()
	if tail := p.Log.Tail(40); t.Failed() && tail != "" {
		t.Logf("last lines of the output of %q:\n%s", p.Cmd.Args, tail)
	}
}

// Running reports whether the process has not exited yet.
func (p *Process) Running() bool {
	select {
	case <-p.Exited:
		return false
	default:
		return true
	}
}

// Kill kills the process, if it is running, and waits for it to exit.
func (p *Process) Kill() {
	_ = p.Cmd.Process.Kill() // it may have exited
	<-p.Exited
}

// Terminate sends SIGTERM and then calls [Process.Wait].
func (p *Process) Terminate(t testing.TB) *os.ProcessState {
	t.Helper()
	if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatalf("sending SIGTERM: %v\n%s", err, p.Log.Tail(20))
	}
	return p.Wait(t)
}

// Wait waits for the process to exit and returns its exit status. It fails the test after [Timeout].
func (p *Process) Wait(t testing.TB) *os.ProcessState {
	t.Helper()
	select {
	case <-p.Exited:
	case <-time.After(Timeout):
		t.Fatalf("the process did not exit within %v:\n%s", Timeout, p.Log.Tail(20))
	}
	return p.Cmd.ProcessState
}
