package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"keelson/internal/testing/consistency"
)

const (
	// patience is the timeout for every wait. It should expire only if something hangs.
	patience = 60 * time.Second
	// oneTry is the timeout for one attempt of a call that is retried.
	oneTry = 3 * time.Second
	// pollInterval is how often to check a condition when there is no event to wait for.
	pollInterval = 50 * time.Millisecond
)

// settings holds the options that a history may change. All other options keep etcd's defaults.
type settings struct {
	heartbeatMillis, electionMillis int
	snapshotCount, catchUpEntries   int
	disks                           bool                    // one disk per member
	quickReconfig                   bool                    // do not wait five seconds between membership changes
	binary                          func(number int) string // returns the binary for a new member
}

func defaults() settings {
	return settings{
		heartbeatMillis: 60, electionMillis: 600, // a short history has time for several elections
		snapshotCount: 10_000, catchUpEntries: 5000,
		binary: func(int) string { return serverBinary },
	}
}

// cluster holds the members, the network and the clock of one history.
type cluster struct {
	t     testing.TB
	dir   string
	set   settings
	rng   *rand.Rand // used by the nemesis, from one goroutine at a time
	links *links
	net   network
	epoch time.Time

	// joined is called for members that join later, on the nemesis's goroutine.
	joined func(*member)

	// latest is the deadline shared by all waits at the end of a history. It is zero until then.
	latest time.Time

	// mayHaveStaleLeader is set once a member has been paused or cut off from the others.
	mayHaveStaleLeader atomic.Bool

	mu      sync.Mutex
	members []*member // by number, including removed ones
	journal []string  // log of the faults
}

// newCluster prepares a cluster without members. Its processes end with t.
func newCluster(t testing.TB, seed uint64, s settings) *cluster {
	t.Helper()
	dir, err := os.MkdirTemp("", "keelson-cluster-")
	if err != nil {
		t.Fatal(err)
	}
	l := newLinks(seed)
	c := &cluster{t: t, dir: dir, set: s, links: l, epoch: time.Now(), rng: rand.New(rand.NewPCG(seed, 2))}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Log(err)
		}
	})
	c.net = newNetwork(t, l)
	t.Cleanup(c.end)
	return c
}

// now returns the time in nanoseconds since the cluster was made.
func (c *cluster) now() int64 { return int64(time.Since(c.epoch)) }

// note appends a line to the journal.
func (c *cluster) note(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.journal = append(c.journal, fmt.Sprintf("%8.3fs ", time.Since(c.epoch).Seconds())+fmt.Sprintf(format, args...))
}

func (c *cluster) notes() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]string(nil), c.journal...)
}

// add adds a member without starting it.
func (c *cluster) add(binary string) *member {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	i := len(c.members)
	m := &member{number: i, name: fmt.Sprint("m", i), binary: binary, home: filepath.Join(c.dir, fmt.Sprint("m", i))}
	at, err := c.net.place(i)
	if err == nil {
		err = os.MkdirAll(m.home, 0o700)
	}
	if err == nil && c.set.disks {
		m.disk, err = newDisk(m.home)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	m.at = at
	c.members = append(c.members, m)
	return m
}

// boot starts n members of a new cluster and waits until all of them serve requests.
func (c *cluster) boot(n int) {
	c.t.Helper()
	var peers []string
	for range n {
		m := c.add(c.set.binary(len(c.members)))
		peers = append(peers, m.name+"="+m.peerURL())
	}
	for _, m := range c.members {
		if err := m.writeConfig(c.set, strings.Join(peers, ","), "new"); err != nil {
			c.t.Fatal(err)
		}
		c.start(m)
	}
	for _, m := range c.members {
		if err := c.awaitServing(m); err != nil {
			c.t.Fatalf("%s does not serve: %v\n%s", m.name, err, m.logTail(4000))
		}
	}
	c.note("%d members serve, network of %s", n, c.net.kind())
}

func (c *cluster) start(m *member) {
	c.t.Helper()
	if err := m.start(c.net); err != nil {
		c.t.Error(err)
	}
}

// present returns the members that currently belong to the cluster.
func (c *cluster) present() []*member {
	c.mu.Lock()
	defer c.mu.Unlock()
	var ms []*member
	for _, m := range c.members {
		if !m.isRemoved() {
			ms = append(ms, m)
		}
	}
	return ms
}

// end kills all processes and releases their resources.
func (c *cluster) end() {
	for _, m := range c.members {
		if m.disk != nil {
			// Thaw the disk first, because a process that is waiting for a frozen disk cannot be killed. Any error
			// is reported when the disk is closed.
			_ = m.disk.thaw()
		}
		m.kill()
		if m.disk != nil {
			if err := m.disk.close(); err != nil {
				c.t.Error(err)
			}
		}
	}
}

// repair ends all faults and starts the members that are not running.
func (c *cluster) repair() {
	c.links.heal()
	for _, m := range c.present() {
		if m.disk != nil {
			if err := errors.Join(m.disk.thaw(), m.disk.slow(0), m.disk.free()); err != nil {
				c.t.Error(err)
			}
		}
		m.resume()
		c.start(m)
	}
	c.note("everything repaired")
}

// client returns a client that connects to the given members. The caller must close it.
func (c *cluster) client(ms ...*member) *clientv3.Client {
	var endpoints []string
	for _, m := range ms {
		endpoints = append(endpoints, m.clientURL())
	}
	cli, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return c.net.dial(ctx, addr) }),
			grpc.WithConnectParams(grpc.ConnectParams{Backoff: quickBackoff(), MinConnectTimeout: patience}),
		},
	})
	if err != nil {
		panic(err) // nothing is dialed yet, so only an invalid configuration can fail
	}
	return cli
}

// awaitServing waits until a write through the member succeeds.
func (c *cluster) awaitServing(m *member) error {
	cli := c.client(m)
	defer cli.Close()
	return c.eventually(func(ctx context.Context) error {
		_, err := cli.Put(ctx, consistency.ServingKey, m.name)
		return err
	})
}

// eventually calls the given function until it succeeds. On timeout it returns the last error.
func (c *cluster) eventually(try func(context.Context) error) error {
	end := time.Now().Add(patience)
	if !c.latest.IsZero() && c.latest.Before(end) {
		// Make at least one attempt: an earlier wait may have used all the time.
		end = c.latest
		if try := time.Now().Add(oneTry); end.Before(try) {
			end = try
		}
	}
	ctx, cancel := context.WithDeadline(context.Background(), end)
	defer cancel()
	for {
		once, done := context.WithTimeout(ctx, oneTry)
		err := try(once)
		done()
		if err == nil || ctx.Err() != nil {
			return err
		}
		wait(ctx, pollInterval)
	}
}

// wait sleeps for the duration d or until the context is done.
func wait(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}
