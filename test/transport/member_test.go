package transport

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"keelson/test/harness"
)

// etcdVariable is the environment variable that names an etcd 3.7 binary to compare with.
const etcdVariable = "KEELSON_ETCD_BIN"

// maxMemory is the memory use at which a member is always killed, to protect the machine.
const maxMemory = 6 << 30

// sampleInterval is how often a member's memory is measured. The kernel records no peak for anonymous memory.
const sampleInterval = 2 * time.Millisecond

// memberConfig says how to run a member.
type memberConfig struct {
	engine string // keelson or etcd
	binary string // the default depends on the engine
	files  int    // limit of file descriptors, if not 0
	limit  int64  // Keelson's --memory-limit, in MiB
	env    []string
}

// member is a process of cmd/etcd, or of etcd.
type member struct {
	*server
	settings      memberConfig
	config        string // file
	peer, metrics string // addresses
	process       *harness.Process
	ended         chan struct{}           // closed when the process has exited and the guard method has returned
	last          atomic.Pointer[measure] // most recent measurement taken by the guard method
	excessive     bool                    // killed for using too much memory; read only after the process has ended
	anonymous     atomic.Int64            // highest measure.Anonymous so far
	overLimit     chan struct{}           // closed when anonymous reaches the memory limit
}

// startCluster starts n members with empty data directories. They are killed at the end of the test.
func startCluster(t testing.TB, c memberConfig, n int) []*member {
	t.Helper()
	switch {
	case c.binary != "":
	case c.engine == keelson:
		c.binary = harness.Program(t, "etcd")
	default:
		c.binary = os.Getenv(etcdVariable)
	}
	members, peers := make([]*member, n), make([]string, n)
	for i := range members {
		m := &member{server: &server{engine: c.engine}, settings: c, overLimit: make(chan struct{})}
		m.Plain, m.peer, m.metrics = harness.FreeAddr(t), harness.FreeAddr(t), harness.FreeAddr(t)
		members[i], peers[i] = m, fmt.Sprintf("m%d=http://%s", i, m.peer)
	}
	for i, m := range members {
		if err := m.writeConfig(t.TempDir(), fmt.Sprint("m", i), strings.Join(peers, ",")); err != nil {
			t.Fatal(err)
		}
		if err := m.start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(m.kill)
	}
	return members
}

func (m *member) writeConfig(dir, name, cluster string) error {
	settings := map[string]any{
		"name":                        name,
		"data-dir":                    filepath.Join(dir, "data"),
		"log-level":                   "warn",
		"enable-pprof":                true,
		"quota-backend-bytes":         8_000_000_000,
		"listen-client-urls":          "http://" + m.Plain,
		"advertise-client-urls":       "http://" + m.Plain,
		"listen-peer-urls":            "http://" + m.peer,
		"initial-advertise-peer-urls": "http://" + m.peer,
		"initial-cluster":             cluster,
		"listen-metrics-urls":         "http://" + m.metrics,
	}
	if m.engine == keelson {
		settings["memory-limit"] = fmt.Sprint(m.settings.limit, "MiB")
	}
	config, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	m.config = filepath.Join(dir, "config.json")
	return os.WriteFile(m.config, config, 0o600)
}

// start starts the process, reusing the configuration and data of the previous process.
func (m *member) start() error {
	m.said, m.ended = new(tail), make(chan struct{})
	limit := ""
	if m.settings.files > 0 {
		limit = fmt.Sprintf("ulimit -n %d && ", m.settings.files)
	}
	m.cmd = exec.Command("sh", "-c", limit+`exec "$0" "$@"`, m.settings.binary, "--config-file="+m.config)
	m.cmd.Env, m.cmd.Stderr = append(os.Environ(), m.settings.env...), m.said
	var err error
	if m.process, err = harness.Spawn(m.cmd, (*exec.Cmd).Start); err != nil {
		return err
	}
	go func() {
		defer close(m.ended)
		m.guard()
	}()
	return nil
}

// guard measures the process until it has ended. It kills the process if it uses too much memory.
func (m *member) guard() {
	tick := time.NewTicker(sampleInterval)
	defer tick.Stop()
	for {
		select {
		case <-m.process.Exited:
			return
		case <-tick.C:
			u, err := m.usage()
			if err != nil || u.RSS == 0 {
				continue // it has exited
			}
			m.last.Store(&u)
			peak, limit := m.anonymous.Load(), m.settings.limit<<20
			m.anonymous.Store(max(peak, u.Anonymous))
			if peak < limit && u.Anonymous >= limit {
				close(m.overLimit)
			}
			if u.RSS > maxMemory {
				m.excessive = true
				m.cmd.Process.Kill()
			}
		}
	}
}

func (m *member) kill() {
	m.process.Kill()
	<-m.ended
}

// died returns an error with the reason if the member has exited on its own or was killed by the guard method.
func (m *member) died() error {
	select {
	case <-m.ended:
	default:
		return nil
	}
	if m.excessive {
		return fmt.Errorf("killed at %d GiB", maxMemory>>30)
	}
	return errors.New("ended by itself")
}

// usage returns the CPU time and memory of the process.
func (m *member) usage() (measure, error) {
	u, err := memoryOf(m.cmd.Process.Pid)
	if err != nil {
		return u, err
	}
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", m.cmd.Process.Pid))
	if err != nil {
		return u, err
	}
	// utime and stime, in hundredths of a second
	for _, field := range bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:])[11:13] {
		n, err := strconv.ParseInt(string(field), 10, 64)
		if err != nil {
			return u, err
		}
		u.CPUMicros += n * 10_000
	}
	return u, nil
}

// resetPeak resets the kernel's record of the peak resident memory.
func (m *member) resetPeak() error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", m.cmd.Process.Pid), []byte("5"), 0)
}

// memoryOf reads the resident memory of a process.
func memoryOf(pid int) (m measure, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	for line := range strings.Lines(string(status)) {
		name, value, _ := strings.Cut(line, ":")
		kib, _ := strconv.ParseInt(strings.TrimSuffix(strings.TrimSpace(value), " kB"), 10, 64)
		switch name {
		case "VmRSS":
			m.RSS = kib << 10
		case "RssAnon":
			m.Anonymous = kib << 10
		case "VmHWM":
			m.PeakRSS = kib << 10
		}
	}
	return m, err
}

// restart kills the process and starts a new one.
func (m *member) restart() error {
	m.kill()
	return m.start()
}
