package cluster

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"keelson/internal/ops/autopilot/control"
	"keelson/test/harness"
)

const (
	// fleetPatience limits each wait for autopilot, which may take several steps of ten seconds each.
	fleetPatience = 3 * time.Minute
	// fleetPoll is the pause between two looks at a fleet. It is shorter than the pause between two steps of a leader.
	fleetPoll = 200 * time.Millisecond
	// hesitation is how long a test watches peers that must not act. They act on facts that have held for ten seconds.
	hesitation = 13 * time.Second
	// operatorPlace is the place in the network at which etcdctl runs.
	operatorPlace = 100
)

// A fleet is a set of machines that run with --peers.
type fleet struct {
	t        testing.TB
	dir      string // the working directory of etcdctl and etcdutl
	net      network
	links    *links // nil on loopback
	machines []*machine
	flags    []string // for every machine; a change takes effect at the next startup

	// These fields say how the administrator connects.
	tls      *tls.Config
	password string // of the user root
	ctlFlags []string
}

// A machine has a disk and an address, and runs one process at a time.
type machine struct {
	name   string
	home   string // the working directory
	number int    // its place in the network
	at     place
	binary string
	flags  []string // replace --peers if they are set
	env    []string
	log    *harness.Log // the output of all of its processes
	proc   *harness.Process
}

func (m *machine) dataDir() string { return filepath.Join(m.home, "data") }

// loopback is a network without faults.
type loopback struct {
	t    testing.TB
	home *thread
}

func (l loopback) place(int) (place, error) {
	peer := harness.FreeAddr(l.t)
	return place{clientAddr: harness.FreeAddr(l.t), peerListen: peer, peerAddr: peer}, nil
}

func (loopback) dial(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", addr)
}

func (l loopback) start(_ int, cmd *exec.Cmd) error { return l.home.do(cmd.Start) }
func (loopback) kind() string                       { return "loopback" }
func (l loopback) close()                           { l.home.end() }

// newFleet returns machines on loopback ports, and does not start them.
func newFleet(t testing.TB, size int, flags ...string) *fleet {
	f := &fleet{t: t, dir: t.TempDir(), net: loopback{t, newThread()}, flags: flags}
	t.Cleanup(f.net.close)
	f.addMachines(size)
	return f
}

// newSeparateFleet is like newFleet, but gives each machine a network namespace, so that all of them run exactly the
// same command. They therefore also have the same name. It skips the test if there are no namespaces.
func newSeparateFleet(t testing.TB, size int, flags ...string) *fleet {
	f := &fleet{t: t, dir: t.TempDir(), links: newLinks(seed), flags: flags}
	var err error
	f.net, err = newNamespaces(f.links)
	if err != nil {
		t.Skipf("this test needs network namespaces: %v", err)
	}
	t.Cleanup(f.net.close)
	_, err = f.net.place(operatorPlace)
	f.must(err)
	f.addMachines(size)
	return f
}

func (f *fleet) addMachines(n int) {
	for i := range n {
		m := &machine{name: fmt.Sprint("m", i+1), home: f.t.TempDir(), binary: serverBinary, log: harness.NewLog()}
		f.move(m, i)
		f.machines = append(f.machines, m)
		f.t.Cleanup(func() {
			if m.proc != nil && !m.proc.Running() {
				f.t.Errorf("%s exited by itself (%v), but it should wait", m.name, m.proc.Cmd.ProcessState)
			}
			f.kill(m)
			if f.t.Failed() {
				f.t.Logf("the log of %s (%s):\n%s", m.name, m.at.peerAddr, m.logExcerpt())
			}
		})
	}
}

// logExcerpt returns autopilot's lines, followed by the end of the log.
func (m *machine) logExcerpt() string {
	lines := slices.Collect(strings.Lines(m.log.String()))
	lines = slices.DeleteFunc(lines, func(line string) bool { return !strings.Contains(line, "autopilot: ") })
	return strings.Join(lines, "") + "...\n" + m.log.Tail(15)
}

func (f *fleet) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// move gives a stopped machine the addresses of another place.
func (f *fleet) move(m *machine, number int) {
	var err error
	m.number = number
	m.at, err = f.net.place(number)
	f.must(err)
}

func (f *fleet) url(addr string) string {
	if f.tls != nil {
		return "https://" + addr
	}
	return "http://" + addr
}

func (f *fleet) endpoints(ms []*machine) []string {
	var urls []string
	for _, m := range ms {
		urls = append(urls, f.url(m.at.clientAddr))
	}
	return urls
}

// start starts processes and returns at once.
func (f *fleet) start(ms ...*machine) {
	f.t.Helper()
	var peers []string
	for _, m := range f.machines {
		peers = append(peers, f.url(m.at.peerAddr))
	}
	for _, m := range ms {
		args := slices.Concat([]string{"--data-dir=data"}, f.flags, m.flags)
		if m.flags == nil {
			args = append(args, "--peers="+strings.Join(peers, ","))
		}
		if f.links == nil {
			args = append(args, "--name="+m.name,
				"--listen-client-urls="+f.url(m.at.clientAddr), "--listen-peer-urls="+f.url(m.at.peerListen))
		}
		cmd := exec.Command(m.binary, args...)
		cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = m.home, append(harness.Environ(), m.env...), m.log, m.log
		var err error
		m.proc, err = harness.Spawn(cmd, func(cmd *exec.Cmd) error { return f.net.start(m.number, cmd) })
		f.must(err)
	}
}

// stop sends SIGTERM to all of the machines at once, and checks that they exit because of it.
func (f *fleet) stop(ms ...*machine) {
	f.t.Helper()
	for _, m := range ms {
		f.must(m.proc.Cmd.Process.Signal(syscall.SIGTERM))
	}
	for _, m := range ms {
		state := m.proc.Wait(f.t)
		m.proc = nil
		status, _ := state.Sys().(syscall.WaitStatus)
		if !status.Signaled() || status.Signal() != syscall.SIGTERM {
			f.t.Errorf("after SIGTERM %s ended with %v, want killed by that signal", m.name, state)
		}
	}
}

func (f *fleet) kill(ms ...*machine) {
	for _, m := range ms {
		if m.proc != nil {
			m.proc.Kill()
			m.proc = nil
		}
	}
}

// wipe kills the machines and empties their disks.
func (f *fleet) wipe(ms ...*machine) {
	f.kill(ms...)
	for _, m := range ms {
		f.must(os.RemoveAll(m.dataDir()))
	}
}

// run runs a tool on the operator's machine, and returns its output and exit code. It may be called from any goroutine.
func (f *fleet) run(program string, args ...string) (string, int) {
	cmd := harness.Command(f.t, program, args...)
	cmd.Dir = f.dir
	p, err := harness.Spawn(cmd, func(cmd *exec.Cmd) error { return f.net.start(operatorPlace, cmd) })
	if err != nil {
		return err.Error(), -1
	}
	timeout := time.AfterFunc(fleetPatience, p.Kill)
	defer timeout.Stop()
	<-p.Exited
	return p.Log.String(), cmd.ProcessState.ExitCode()
}

// ctl runs etcdctl as the administrator.
func (f *fleet) ctl(through []*machine, args ...string) (string, int) {
	endpoints := "--endpoints=" + strings.Join(f.endpoints(through), ",")
	return f.run("etcdctl", slices.Concat(args, f.ctlFlags, []string{endpoints})...)
}

// mustCtl runs etcdctl with all endpoints, and fails the test unless it succeeds.
func (f *fleet) mustCtl(args ...string) string {
	f.t.Helper()
	out, code := f.ctl(f.machines, append(args, "--command-timeout="+fleetPatience.String())...)
	if code != 0 {
		f.t.Fatalf("etcdctl %q: exit code %d, want 0\n%s", args, code, out)
	}
	return out
}

func (f *fleet) mustUtl(args ...string) string {
	f.t.Helper()
	out, code := f.run("etcdutl", args...)
	if code != 0 {
		f.t.Fatalf("etcdutl %q: exit code %d, want 0\n%s", args, code, out)
	}
	return out
}

// wantRejected checks that etcdctl fails and gives a reason.
func (f *fleet) wantRejected(reason string, args ...string) {
	f.t.Helper()
	out, code := f.ctl(f.machines, args...)
	if code == 0 || !strings.Contains(out, reason) {
		f.t.Fatalf("etcdctl %q: exit code %d, want a failure that says %q\n%s", args, code, reason, out)
	}
}

// create starts all machines and creates an empty cluster.
func (f *fleet) create() *control.Status {
	f.t.Helper()
	f.start(f.machines...)
	f.mustCtl("cluster", "init")
	return f.awaitHealthy()
}

// request sends an HTTP request to a machine's client URL as the administrator.
func (f *fleet) request(m *machine, method, path string) (code int, body string, err error) {
	ctx, cancel := context.WithTimeout(f.t.Context(), patience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, f.url(m.at.clientAddr)+path, http.NoBody)
	if err != nil {
		return 0, "", err
	}
	if f.password != "" {
		req.SetBasicAuth("root", f.password)
	}
	transport := &http.Transport{
		DialContext:     func(ctx context.Context, _, addr string) (net.Conn, error) { return f.net.dial(ctx, addr) },
		TLSClientConfig: f.tls, DisableKeepAlives: true,
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(b), err
}

// checkPage returns an error unless a page has the given status and contains the text.
func (f *fleet) checkPage(m *machine, path string, wantCode int, text string) error {
	code, body, err := f.request(m, http.MethodGet, path)
	switch {
	case err != nil:
		return fmt.Errorf("GET %s of %s: %w", path, m.name, err)
	case code != wantCode || !strings.Contains(body, text):
		return fmt.Errorf("GET %s of %s: got %d %q, want %d with %q", path, m.name, code, body, wantCode, text)
	}
	return nil
}

// await waits until check succeeds.
func (f *fleet) await(what string, check func() error) {
	f.t.Helper()
	for end := time.Now().Add(fleetPatience); ; wait(f.t.Context(), fleetPoll) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			f.t.Fatalf("waiting until %s: %v", what, err)
		}
	}
}

// hold checks that something stays true for longer than autopilot would take to act.
func (f *fleet) hold(what string, check func() error) {
	f.t.Helper()
	for end := time.Now().Add(hesitation); time.Now().Before(end); wait(f.t.Context(), time.Second) {
		if err := check(); err != nil {
			f.t.Fatalf("checking that %s: %v", what, err)
		}
	}
}

// awaitReady waits until the machines pass their readiness probes.
func (f *fleet) awaitReady(ms ...*machine) {
	f.t.Helper()
	for _, m := range ms {
		f.await(m.name+" is ready", func() error { return f.checkPage(m, "/readyz", http.StatusOK, "") })
	}
}

// awaitHealthy waits until every machine is a serving voter of one cluster.
func (f *fleet) awaitHealthy() *control.Status {
	f.t.Helper()
	f.awaitReady(f.machines...)
	var status *control.Status
	f.await("the cluster is healthy", func() error {
		_, body, err := f.request(f.machines[0], http.MethodPost, control.StatusPath)
		if err != nil {
			return err
		}
		status = new(control.Status)
		if json.Unmarshal([]byte(body), status) != nil || !status.Healthy {
			return errors.New(body)
		}
		return nil
	})
	return status
}

// checkWaiting returns an error unless all of the machines fail their readiness probes for the given reason.
func (f *fleet) checkWaiting(reason string, ms ...*machine) error {
	var errs []error
	for _, m := range ms {
		errs = append(errs, f.checkPage(m, "/readyz", http.StatusServiceUnavailable, reason))
	}
	return errors.Join(errs...)
}

func (f *fleet) awaitWaiting(reason string, ms ...*machine) {
	f.t.Helper()
	f.await("the peers say why they wait", func() error { return f.checkWaiting(reason, ms...) })
}

// wantNoCluster checks that empty machines wait for the given reason, and that they stay empty.
func (f *fleet) wantNoCluster(reason string, ms ...*machine) {
	f.t.Helper()
	f.awaitWaiting(reason, ms...)
	f.hold("no cluster is created", func() error {
		for _, m := range ms {
			logs, _ := filepath.Glob(filepath.Join(m.dataDir(), "member", "wal", "*")) // the pattern is valid
			if len(logs) > 0 {
				return fmt.Errorf("%s has the raft log %v, want an empty disk", m.name, logs)
			}
		}
		return f.checkWaiting("waiting: ", ms...)
	})
	f.awaitWaiting(reason, ms...)
}

// connect returns a client with the given credentials. It is closed at the end of the test.
func (f *fleet) connect(cfg clientv3.Config, ms ...*machine) *clientv3.Client {
	f.t.Helper()
	cfg.Endpoints, cfg.Logger, cfg.DialTimeout = f.endpoints(ms), zap.NewNop(), 0
	cfg.DialOptions = []grpc.DialOption{
		grpc.WithContextDialer(f.net.dial),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: quickBackoff(), MinConnectTimeout: patience}),
	}
	cli, err := clientv3.New(cfg)
	f.must(err)
	f.t.Cleanup(func() { cli.Close() })
	return cli
}

// client returns a client of the administrator.
func (f *fleet) client(ms ...*machine) *clientv3.Client {
	f.t.Helper()
	if f.password != "" {
		return f.connect(clientv3.Config{Username: "root", Password: f.password}, ms...)
	}
	return f.connect(clientv3.Config{TLS: f.tls}, ms...)
}

// retry repeats a call until it succeeds, because on a busy machine the leader can change at any time.
func (f *fleet) retry(what string, through []*machine, call func(context.Context, *clientv3.Client) error) {
	f.t.Helper()
	cli := f.client(through...)
	defer cli.Close()
	f.await(what, func() error {
		ctx, cancel := context.WithTimeout(f.t.Context(), oneTry)
		defer cancel()
		return call(ctx, cli)
	})
}

// put writes keys below "data/".
func (f *fleet) put(keys ...string) {
	f.t.Helper()
	for _, key := range keys {
		f.retry(key+" is written", f.machines, func(ctx context.Context, cli *clientv3.Client) error {
			_, err := cli.Put(ctx, "data/"+key, valueOf(key))
			return err
		})
	}
}

// valueOf returns the value that put writes. It is easy to find in a file.
func valueOf(key string) string { return "the value of " + key }

// wantKeys checks that every machine has exactly the given keys below "data/".
func (f *fleet) wantKeys(keys ...string) {
	f.t.Helper()
	var want []string
	for _, key := range slices.Sorted(slices.Values(keys)) {
		want = append(want, "data/"+key+"="+valueOf(key))
	}
	for _, m := range f.machines {
		var got []string
		f.retry(m.name+" is read", []*machine{m}, func(ctx context.Context, cli *clientv3.Client) error {
			resp, err := cli.Get(ctx, "data/", clientv3.WithPrefix())
			if err != nil {
				return err
			}
			for _, kv := range resp.Kvs {
				got = append(got, fmt.Sprintf("%s=%s", kv.Key, kv.Value))
			}
			return nil
		})
		if !slices.Equal(got, want) {
			f.t.Fatalf("the keys of %s: got %q, want %q", m.name, got, want)
		}
	}
}

// memberStatus returns the status of a machine's member, once it has a leader.
func (f *fleet) memberStatus(m *machine) (status *clientv3.StatusResponse) {
	f.t.Helper()
	f.retry(m.name+" has a leader", []*machine{m}, func(ctx context.Context, cli *clientv3.Client) (err error) {
		status, err = cli.Status(ctx, f.url(m.at.clientAddr))
		if err == nil && status.Leader == 0 {
			return errors.New("there is no leader")
		}
		return err
	})
	return status
}

// ids returns the member ID of each machine.
func (f *fleet) ids() []uint64 {
	f.t.Helper()
	var ids []uint64
	for _, m := range f.machines {
		ids = append(ids, f.memberStatus(m).Header.MemberId)
	}
	return ids
}

// wantMembers checks that the cluster consists of the voters with the given IDs, which are in the order of the
// machines, and that they are registered at the machines' current addresses.
func (f *fleet) wantMembers(ids []uint64) {
	f.t.Helper()
	f.must(f.checkMembers(ids, f.machines...))
}

func (f *fleet) checkMembers(ids []uint64, through ...*machine) error {
	f.t.Helper()
	var got, want []string
	const format = "%x %v %v learner=%t"
	for i, m := range f.machines {
		peerURLs, clientURLs := []string{f.url(m.at.peerAddr)}, []string{f.url(m.at.clientAddr)}
		want = append(want, fmt.Sprintf(format, ids[i], peerURLs, clientURLs, false))
	}
	f.retry("the members are listed", through, func(ctx context.Context, cli *clientv3.Client) error {
		resp, err := cli.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, m := range resp.Members {
			got = append(got, fmt.Sprintf(format, m.ID, m.PeerURLs, m.ClientURLs, m.IsLearner))
		}
		return nil
	})
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		return fmt.Errorf("the members: got %q, want %q", got, want)
	}
	return nil
}

// byRole returns the machines with the leader first.
func (f *fleet) byRole() []*machine {
	f.t.Helper()
	i := slices.Index(f.ids(), f.memberStatus(f.machines[0]).Leader)
	if i < 0 {
		f.t.Fatal("the leader runs on none of the machines")
	}
	return slices.Concat(f.machines[i:], f.machines[:i])
}

// repeat calls step in the background until the returned function is called, which then reports step's first error.
func (f *fleet) repeat(what string, pause time.Duration, step func(context.Context) error) (stop func()) {
	running, cancel := context.WithCancel(f.t.Context())
	result := make(chan error, 1)
	go func() {
		var err error
		for err == nil && running.Err() == nil {
			ctx, done := context.WithTimeout(f.t.Context(), patience)
			err = step(ctx)
			done()
			wait(running, pause)
		}
		result <- err
	}()
	return func() {
		f.t.Helper()
		cancel()
		if err := <-result; err != nil {
			f.t.Errorf("checking that %s: %v", what, err)
		}
	}
}

// keepWriting writes through the machines, without retries. The returned function checks that no write has failed and
// that all of them are there.
func (f *fleet) keepWriting(through ...*machine) (stop func()) {
	cli := f.client(through...)
	written, longest := int64(0), time.Duration(0)
	halt := f.repeat("no write fails", 50*time.Millisecond, func(ctx context.Context) error {
		began := time.Now()
		_, err := cli.Put(ctx, fmt.Sprint("stream/", written), "")
		if err != nil {
			return fmt.Errorf("write %d at %s: %w", written, began.Format(time.StampMilli), err)
		}
		written, longest = written+1, max(longest, time.Since(began))
		return nil
	})
	return func() {
		f.t.Helper()
		halt()
		f.t.Logf("%d writes, of which the slowest took %v", written, longest.Round(time.Millisecond))
		f.retry("the writes are counted", through, func(ctx context.Context, cli *clientv3.Client) error {
			resp, err := cli.Get(ctx, "stream/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			if err == nil && (resp.Count < written || written == 0) {
				f.t.Errorf("got %d of the %d acknowledged writes, want all and at least one", resp.Count, written)
			}
			return err
		})
	}
}
