package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// TestFirstProcess runs the server as PID 1, as in a container. The kernel does not let a signal terminate
// PID 1, so the server must exit with status 0 after SIGTERM. It must also reap orphaned processes.
func TestFirstProcess(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	// Run in new user and process namespaces, if that is allowed.
	inside := []string{"unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"}
	if err := exec.Command(inside[0], append(inside[1:], "true")...).Run(); err != nil {
		t.Skipf("this machine cannot create PID namespaces: %v", err)
	}
	m := newMember(t, filepath.Join(t.TempDir(), "data"))
	// The shell starts a child and then execs the server, which thereby inherits an orphaned process.
	m.wrap = append(inside, "sh", "-c", `true & exec "$0" "$@"`)
	m.start()
	// Only the child of unshare is process 1.
	var child int
	if list := children(t, m.Cmd.Process.Pid); len(list) != 1 {
		t.Fatalf("child processes = %q, want one", list)
	} else if _, err := fmt.Sscan(list[0], &child); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the orphaned process is collected", func() bool { return len(children(t, child)) == 0 })
	if err := syscall.Kill(child, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	m.awaitExit()
	if code := m.Cmd.ProcessState.ExitCode(); code != 0 {
		t.Errorf("process 1 exited with %v, want exit code 0", m.Cmd.ProcessState)
	}
	if !strings.Contains(m.Log.String(), `"msg":"closed etcd server"`) {
		t.Error("it did not stop gracefully")
	}
}

// children returns the child processes of pid, including zombies.
func children(t *testing.T, pid int) []string {
	t.Helper()
	return strings.Fields(string(must(os.ReadFile(fmt.Sprintf("/proc/%[1]d/task/%[1]d/children", pid)))(t)))
}
