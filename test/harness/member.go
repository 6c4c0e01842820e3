package harness

import (
	"cmp"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"keelson/internal/testing/ports"
)

// ReadyLine is logged once a member serves clients and handles signals.
const ReadyLine = `"successfully notified init daemon"`

// FreeAddr returns a host:port that is reserved until the end of the test.
func FreeAddr(t testing.TB) string {
	t.Helper()
	return ports.Address(t)
}

// A Member is a server's identity, addresses and data directory, together with the process that serves them.
// A test may change the fields whenever the member is stopped; they take effect at the next startup.
type Member struct {
	Name       string
	Dir        string // the data directory
	ClientAddr string // host:port
	PeerAddr   string // host:port

	Program string   // see [Program]; the default is Keelson's server
	Cluster string   // the value of --initial-cluster; the default is this member alone
	Flags   []string // additional flags, which override those made from the fields above
	Env     []string // variables in addition to [Environ]
	Wrapper []string // a command that gets the server's command line as its arguments

	*Process // the most recent run, or nil before the first

	t testing.TB
}

// NewMember returns a member with free addresses and a new data directory, and does not start it. At the end
// of the test the member is killed, and the end of its log is printed if the test failed.
func NewMember(t testing.TB, name string, flags ...string) *Member {
	t.Helper()
	m := &Member{
		Name: name, Dir: filepath.Join(t.TempDir(), name), ClientAddr: FreeAddr(t), PeerAddr: FreeAddr(t),
		Flags: flags, t: t,
	}
	t.Cleanup(func() {
		if m.Process != nil {
			m.cleanUp(t)
		}
	})
	return m
}

// NewCluster returns n members named m1, m2 and so on that form one cluster, and does not start them. No member
// is ready before a quorum runs, so call [Member.Launch] on all of them before waiting for any.
func NewCluster(t testing.TB, n int, flags ...string) []*Member {
	t.Helper()
	members, peers := make([]*Member, n), make([]string, n)
	for i := range members {
		members[i] = NewMember(t, fmt.Sprintf("m%d", i+1), slices.Clone(flags)...)
		peers[i] = members[i].Name + "=" + members[i].PeerURL()
	}
	for _, m := range members {
		m.Cluster = strings.Join(peers, ",")
	}
	return members
}

// ClientURL returns the URL on which the member serves clients.
func (m *Member) ClientURL() string { return "http://" + m.ClientAddr }

// PeerURL returns the URL on which the member serves other members.
func (m *Member) PeerURL() string { return "http://" + m.PeerAddr }

// Launch starts the member's process and returns at once.
func (m *Member) Launch() {
	m.t.Helper()
	argv := slices.Concat(m.Wrapper, []string{Program(m.t, cmp.Or(m.Program, "etcd"))}, m.nameFlag(), []string{
		"--data-dir=" + m.Dir,
		"--listen-client-urls=" + m.ClientURL(), "--advertise-client-urls=" + m.ClientURL(),
		"--listen-peer-urls=" + m.PeerURL(), "--initial-advertise-peer-urls=" + m.PeerURL(),
		"--initial-cluster=" + cmp.Or(m.Cluster, m.Name+"="+m.PeerURL()),
	}, m.Flags)
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = append(Environ(), m.Env...)
	p, err := Spawn(cmd, (*exec.Cmd).Start)
	if err != nil {
		m.t.Fatalf("starting member %s: %v", m.Name, err)
	}
	m.Process = p
}

// nameFlag omits the default name, so that a test can set the name in another way.
func (m *Member) nameFlag() []string {
	if m.Name == "default" {
		return nil
	}
	return []string{"--name=" + m.Name}
}

// AwaitReady waits until the member logs [ReadyLine]. It returns false if the member exits first.
func (m *Member) AwaitReady() bool {
	m.t.Helper()
	_, ok := m.Log.Await(m.t, ReadyLine)
	return ok
}

// Start starts the member's process and waits until it serves.
func (m *Member) Start() {
	m.t.Helper()
	m.Launch()
	if !m.AwaitReady() {
		m.t.Fatalf("member %s exited during startup: %v\n%s", m.Name, m.Cmd.ProcessState, m.Log.Tail(20))
	}
}

// Stop shuts the member down gracefully with SIGTERM, and checks that its exit status shows that signal.
func (m *Member) Stop() {
	m.t.Helper()
	state := m.Terminate(m.t)
	if status, ok := state.Sys().(syscall.WaitStatus); !ok || !status.Signaled() || status.Signal() != syscall.SIGTERM {
		m.t.Errorf("after SIGTERM member %s ended with %v, want killed by that signal", m.Name, state)
	}
}

// Restart stops the member gracefully and starts it again.
func (m *Member) Restart() {
	m.t.Helper()
	m.Stop()
	m.Start()
}
