package proc

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"
)

// Settings are additional lines for a configuration file, keyed by flag name.
type Settings map[string]any

// Member is one member, running or not.
type Member struct {
	Name      string
	Dir       string // configuration, log and data
	ClientURL string
	PeerURL   string
	Modest    bool      // run with the lowest priority
	Args      []string  // arguments that precede --config-file
	Disk      *SlowDisk // delays the member's syncs, unless it is nil

	bin      string
	tls      *tls.Config // for clients; nil without TLS
	cmd      *exec.Cmd
	logFile  *os.File
	ended    chan struct{} // closed when the process is gone
	signaled bool          // whether the process has been signaled to exit
}

// New prepares a cluster of one member with the given binary and its data under dir.
func New(bin, dir string) (*Member, error) {
	c, err := NewCluster(bin, dir, 1, nil)
	if err != nil {
		return nil, err
	}
	return c.Members[0], nil
}

// NewJoiner prepares a second member for the cluster of m. The caller adds it to the cluster.
func (m *Member) NewJoiner(dir string) (*Member, error) {
	j, err := New(m.bin, dir)
	if err != nil {
		return nil, err
	}
	j.Name = "joiner"
	return j, j.configure(m.Name+"="+m.PeerURL+","+j.Name+"="+j.PeerURL, "", Settings{"initial-cluster-state": "existing"})
}

// PutDataUnder makes the member's data directory a link to a directory below dir. Call it before the first
// start.
func (m *Member) PutDataUnder(dir string) error {
	dir = filepath.Join(dir, "data")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.Symlink(dir, m.dataDir())
}

// configure writes the member's configuration file.
func (m *Member) configure(initialCluster, token string, more Settings) error {
	if err := os.MkdirAll(m.Dir, 0o700); err != nil {
		return err
	}
	s := Settings{
		"name": m.Name, "data-dir": m.dataDir(),
		"listen-client-urls": m.ClientURL, "advertise-client-urls": m.ClientURL,
		"listen-peer-urls": m.PeerURL, "initial-advertise-peer-urls": m.PeerURL,
		"initial-cluster": initialCluster, "initial-cluster-token": token, "initial-cluster-state": "new",
		"quota-backend-bytes": 256 << 30, "log-level": "warn",
	}
	for k, v := range more {
		s[k] = v
	}
	b, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(m.configFile(), b, 0o600)
}

func (m *Member) configFile() string { return filepath.Join(m.Dir, "config.json") }
func (m *Member) dataDir() string    { return filepath.Join(m.Dir, "data") }
func (m *Member) logPath() string    { return filepath.Join(m.Dir, "log") }

// Start starts the process and returns how long it took to become healthy.
func (m *Member) Start(ctx context.Context) (time.Duration, error) {
	begin := time.Now()
	if err := m.Launch(); err != nil {
		return 0, err
	}
	err := m.WaitHealthy(ctx)
	return time.Since(begin), err
}

// Launch starts the process and does not wait for it to serve.
func (m *Member) Launch() error {
	f, err := os.OpenFile(m.logPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	args := slices.Concat([]string{m.bin}, m.Args, []string{"--config-file", m.configFile()})
	if m.Modest {
		args = append([]string{"nice", "-n", "19"}, args...)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = f, f
	cmd.SysProcAttr = endWithUs()
	if err := m.Disk.start(cmd); err != nil {
		f.Close()
		return err
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // termination by a signal is reported as an error
		close(ended)
	}()
	m.cmd, m.logFile, m.ended, m.signaled = cmd, f, ended, false
	return nil
}

// WaitHealthy waits until /health reports success: then the member has a leader and serves
// linearizable reads.
func (m *Member) WaitHealthy(ctx context.Context) error {
	for !m.healthy(ctx) {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s is not healthy: %w\n%s", m.Name, context.Cause(ctx), m.logTail())
		case <-m.ended:
			return m.endedByItself()
		case <-time.After(5 * time.Millisecond):
		}
	}
	return nil
}

func (m *Member) healthy(ctx context.Context) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.ClientURL+"/health", nil)
	if err != nil {
		return false
	}
	res, err := m.HTTP().Do(req)
	if err != nil {
		return false
	}
	res.Body.Close()
	return res.StatusCode == http.StatusOK
}

func (m *Member) endedByItself() error {
	return fmt.Errorf("%s ended by itself\n%s", m.Name, m.logTail())
}

// logTail returns the end of the member's log for an error message, because the log is removed with
// the data.
func (m *Member) logTail() string {
	const most = 2000
	b, _ := os.ReadFile(m.logPath())
	return string(b[max(0, len(b)-most):])
}

// Signal sends a signal that terminates the process. It does not wait for the process to exit.
func (m *Member) Signal(sig syscall.Signal) error {
	if m.cmd == nil {
		return fmt.Errorf("%s is not running", m.Name)
	}
	m.signaled = true
	return m.cmd.Process.Signal(sig)
}

// Kill ends the process at once, as a crash would.
func (m *Member) Kill() error { return m.end(syscall.SIGKILL) }

// Stop stops the process gracefully, and kills it if it has not exited after a minute.
func (m *Member) Stop() error { return m.end(syscall.SIGTERM) }

func (m *Member) end(sig syscall.Signal) error {
	if m.cmd == nil {
		return nil
	}
	_ = m.Signal(sig) // it fails if the process has ended already
	return m.WaitEnded()
}

// WaitEnded waits for the process to exit after a call to Signal.
func (m *Member) WaitEnded() error {
	if m.cmd == nil {
		return nil
	}
	select {
	case <-m.ended:
	case <-time.After(time.Minute):
		_ = m.cmd.Process.Kill()
		<-m.ended
	}
	m.cmd = nil
	return m.logFile.Close()
}

// Pid returns the process ID, or 0 if the member is not running. Another goroutine may use the ID to take
// measurements.
func (m *Member) Pid() int {
	if m.cmd == nil {
		return 0
	}
	return m.cmd.Process.Pid
}
