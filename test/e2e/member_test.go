package e2e

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"keelson/test/harness"
)

const (
	// patience is the timeout for every wait. It should expire only if something hangs.
	patience  = harness.Timeout
	readyLine = harness.ReadyLine
)

// member is a data directory and the process that serves it.
type member struct {
	t          testing.TB
	dir        string
	clientAddr string // host:port
	peerAddr   string
	args       []string // flags in addition to the addresses and the data directory
	env        []string
	wrap       []string // wrapper command, which gets the server's command line as its arguments

	base *harness.Member // runs the process; launch copies the fields above into it
	*harness.Process
}

// startMember starts a new member with additional flags and waits until it serves. The member is killed
// at the end of the test.
func startMember(t testing.TB, args ...string) *member {
	t.Helper()
	return startMemberIn(t, filepath.Join(t.TempDir(), "data"), args...)
}

func startMemberIn(t testing.TB, dir string, args ...string) *member {
	t.Helper()
	m := newMember(t, dir, args...)
	m.start()
	return m
}

// newMember returns a member that is not started.
func newMember(t testing.TB, dir string, args ...string) *member {
	t.Helper()
	base := harness.NewMember(t, "default")
	return &member{t: t, dir: dir, clientAddr: base.ClientAddr, peerAddr: base.PeerAddr, args: args, base: base}
}

func (m *member) clientURL() string { return "http://" + m.clientAddr }

// start starts the process and waits until it serves.
func (m *member) start() {
	m.t.Helper()
	m.launch()
	if !m.awaitReady() {
		m.t.Fatalf("the member did not start: %v\n%s", m.Cmd.ProcessState, m.Log.Tail(20))
	}
}

// launch starts the process and returns at once.
func (m *member) launch() {
	m.t.Helper()
	m.base.Dir, m.base.ClientAddr, m.base.PeerAddr = m.dir, m.clientAddr, m.peerAddr
	m.base.Flags, m.base.Env, m.base.Wrapper = m.args, m.env, m.wrap
	m.base.Launch()
	m.Process = m.base.Process
}

// awaitReady waits until the member serves. It returns false if the member has exited.
func (m *member) awaitReady() bool {
	m.t.Helper()
	return m.base.AwaitReady()
}

// kill kills the process, if it is running.
func (m *member) kill() { m.base.Kill() }

// terminate sends SIGTERM, waits for the process to exit, and checks that the signal terminated it.
func (m *member) terminate() {
	m.t.Helper()
	m.base.Stop()
}

func (m *member) awaitExit() {
	m.t.Helper()
	m.base.Wait(m.t)
}

// restart stops the process gracefully and starts it again.
func (m *member) restart() {
	m.t.Helper()
	m.terminate()
	m.start()
}

// client returns a new client. It is closed at the end of the test.
func (m *member) client() *clientv3.Client {
	m.t.Helper()
	c := m.dial()
	m.t.Cleanup(func() { c.Close() })
	return c
}

// dial returns a new client. The caller closes it.
func (m *member) dial() *clientv3.Client {
	m.t.Helper()
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{m.clientURL()}, Logger: zap.NewNop(), DialTimeout: patience,
		// The default backoff between connection attempts grows beyond the TTL of a short lease.
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay:  100 * time.Millisecond,
				Multiplier: 1,
				MaxDelay:   100 * time.Millisecond,
			},
			MinConnectTimeout: patience,
		})},
	})
	if err != nil {
		m.t.Fatal(err)
	}
	return c
}

// conn returns a gRPC connection. It is closed at the end of the test.
func (m *member) conn() *grpc.ClientConn {
	m.t.Helper()
	c, err := grpc.NewClient(m.clientAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { c.Close() })
	return c
}

// get fetches the given path from the member's client URL.
func (m *member) get(path string) (code int, body string) {
	m.t.Helper()
	r, err := http.Get(m.clientURL() + path)
	if err != nil {
		m.t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		m.t.Fatal(err)
	}
	return r.StatusCode, string(b)
}

// testContext returns a context whose timeout covers all of a test's waits.
func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 5*patience) // a test has many waits
	t.Cleanup(cancel)
	return ctx
}

// eventually polls until the given condition is true. Use it only when there is no event to wait for.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	end := time.After(patience)
	for !ok() {
		select {
		case <-tick.C:
		case <-end:
			t.Fatalf("it never happened: %s", what)
		}
	}
}

// freeAddr returns an address that is reserved until the end of the test.
func freeAddr(t testing.TB) string { return harness.FreeAddr(t) }

// seeded returns a random source. KEELSON_SEED sets its seed.
func seeded(t testing.TB) *rand.Rand {
	seed := rand.Uint64()
	if s := os.Getenv("KEELSON_SEED"); s != "" {
		if _, err := fmt.Sscan(s, &seed); err != nil {
			t.Fatalf("KEELSON_SEED: %v", err)
		}
	}
	t.Logf("KEELSON_SEED=%d go test -run '^%s$' ./test/e2e", seed, t.Name())
	return rand.New(rand.NewPCG(seed, 0))
}
