package e2e

import (
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestSignalBeforeReady checks that any signal immediately terminates a member that is still waiting for a
// quorum, because the member does not handle signals yet.
func TestSignalBeforeReady(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		if signal.Ignored(sig) {
			continue // the test runs with nohup, and the member would also ignore the signal
		}
		m := newMember(t, filepath.Join(t.TempDir(), "data"))
		m.args = []string{"--initial-cluster=default=http://" + m.peerAddr + ",absent=http://" + freeAddr(t)}
		m.launch()
		m.Log.Await(t, `"msg":"starting local member"`)
		if err := m.Cmd.Process.Signal(sig); err != nil {
			t.Fatal(err)
		}
		m.awaitExit()
		status, ok := m.Cmd.ProcessState.Sys().(syscall.WaitStatus)
		if !ok || !status.Signaled() || status.Signal() != sig {
			t.Errorf("after %v the member exited with %v, want termination by that signal", sig, m.Cmd.ProcessState)
		}
		if strings.Contains(m.Log.String(), "received signal") {
			t.Errorf("the member logged that it received %v, want the signal not to be handled", sig)
		}
	}
}
