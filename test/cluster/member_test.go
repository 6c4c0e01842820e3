package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"keelson/test/harness"
)

// member is one server of a cluster, with its addresses, data and process.
type member struct {
	number int    // also identifies the member in the network; never reused
	name   string // "m3"
	binary string
	home   string // directory of the configuration and log, and of the data if disk is nil
	at     place
	disk   *disk // nil if the data is on the machine's own disk

	// life counts how often the member has started. Some guarantees hold only until the next restart.
	life atomic.Int64

	mu      sync.Mutex
	proc    *harness.Process
	paused  bool
	removed bool // whether the member was removed from the cluster
}

func (m *member) clientURL() string { return "http://" + m.at.clientAddr }
func (m *member) peerURL() string   { return "http://" + m.at.peerAddr }
func (m *member) logFile() string   { return filepath.Join(m.home, m.name+".log") }

func (m *member) dataDir() string {
	if m.disk != nil {
		return filepath.Join(m.disk.dir, "data")
	}
	return filepath.Join(m.home, "data")
}

// writeConfig writes the configuration file that etcd and Keelson both read.
func (m *member) writeConfig(s settings, initialCluster, state string) error {
	lines := []string{
		"name: " + m.name,
		"data-dir: " + m.dataDir(),
		"listen-client-urls: " + m.clientURL(),
		"advertise-client-urls: " + m.clientURL(),
		"listen-peer-urls: http://" + m.at.peerListen,
		"initial-advertise-peer-urls: " + m.peerURL(),
		"initial-cluster: " + initialCluster,
		"initial-cluster-state: " + state,
		"initial-cluster-token: cluster-test",
		fmt.Sprintf("heartbeat-interval: %d", s.heartbeatMillis),
		fmt.Sprintf("election-timeout: %d", s.electionMillis),
		fmt.Sprintf("snapshot-count: %d", s.snapshotCount),
		fmt.Sprintf("snapshot-catchup-entries: %d", s.catchUpEntries),
		fmt.Sprintf("SnapshotCatchUpEntries: %d", s.catchUpEntries), // its name in etcd 3.5
		fmt.Sprintf("strict-reconfig-check: %t", !s.quickReconfig),
		"log-outputs: [stderr]",
		"self-repair: false", // a repair would hide a bug (etcd ignores this setting)
		"",
	}
	return os.WriteFile(m.configFile(), []byte(strings.Join(lines, "\n")), 0o600)
}

func (m *member) configFile() string { return filepath.Join(m.home, m.name+".yaml") }

// start starts a new process and returns at once.
func (m *member) start(n network) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.runningLocked() {
		return nil
	}
	log, err := os.OpenFile(m.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(m.binary, "--config-file="+m.configFile())
	cmd.Env, cmd.Stdout, cmd.Stderr = harness.Environ(), log, log
	m.life.Add(1)
	p, err := harness.Spawn(cmd, func(cmd *exec.Cmd) error { return n.start(m.number, cmd) })
	if err != nil {
		return fmt.Errorf("starting %s: %w", m.name, err)
	}
	m.proc, m.paused = p, false
	return nil
}

// runsEtcd reports whether the member's program is one of the etcd releases.
func (m *member) runsEtcd() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, variable := range etcdVariables {
		path, err := exec.LookPath(os.Getenv(variable))
		if err == nil && path == m.binary {
			return true
		}
	}
	return false
}

// setBinary sets the program to run the next time the member starts.
func (m *member) setBinary(binary string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.binary = binary
}

// kill kills the process and waits for it to exit.
func (m *member) kill() {
	m.mu.Lock()
	p := m.proc
	m.mu.Unlock()
	if p != nil {
		p.Kill()
	}
}

// terminate sends SIGTERM.
func (m *member) terminate() { m.signal(syscall.SIGTERM) }

// pause suspends the process; resume continues it.
func (m *member) pause() { m.setPaused(true, pauseSignal) }

func (m *member) resume() { m.setPaused(false, resumeSignal) }

func (m *member) setPaused(paused bool, s syscall.Signal) {
	m.mu.Lock()
	m.paused = paused
	m.mu.Unlock()
	m.signal(s)
}

func (m *member) signal(s syscall.Signal) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.runningLocked() {
		_ = m.proc.Cmd.Process.Signal(s) // it may have exited
	}
}

// exitState returns how the most recent process exited, or nil if it is still running.
func (m *member) exitState() *os.ProcessState {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.proc == nil || m.runningLocked() {
		return nil
	}
	return m.proc.Cmd.ProcessState
}

func (m *member) runningLocked() bool { return m.proc != nil && m.proc.Running() }

// ended returns a channel that is closed when the current process exits.
func (m *member) ended() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.proc.Exited
}

func (m *member) isRemoved() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.removed
}

// logTail returns the end of the member's log.
func (m *member) logTail(bytes int) string {
	b, err := os.ReadFile(m.logFile())
	if err != nil {
		return err.Error()
	}
	return string(b[max(0, len(b)-bytes):])
}
