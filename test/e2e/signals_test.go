package e2e

import (
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestSignalBeforeReady: a member that waits for a majority does not handle signals yet. Each
// signal ends it at once.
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
		m.log.await(t, `"msg":"starting local member"`)
		if err := m.cmd.Process.Signal(sig); err != nil {
			t.Fatal(err)
		}
		m.awaitExit()
		status, ok := m.cmd.ProcessState.Sys().(syscall.WaitStatus)
		if !ok || !status.Signaled() || status.Signal() != sig {
			t.Errorf("after %v it ended with %v", sig, m.cmd.ProcessState)
		}
		if strings.Contains(m.log.all(), "received signal") {
			t.Errorf("it handled %v", sig)
		}
	}
}
