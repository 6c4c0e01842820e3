package repair_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/app"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/server/caller"
	"keelson/internal/telemetry/observability"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster is three members on fake disks, connected in memory. It runs in a synctest bubble.
type cluster struct {
	t       *testing.T
	change  func(*config.Config)
	disks   [3]*memfs.Mem
	members [3]*app.Member
	logger  *zap.Logger
	logs    *observer.ObservedLogs

	mu    sync.Mutex
	ports map[string]*port
	// intercept sees each request first, and returns true if it has responded. It may be nil.
	intercept func(w http.ResponseWriter, r *http.Request) bool
}

// port is an in-memory peer port. It also acts as the listener for its own server.
type port struct {
	conns  chan net.Conn
	closed chan struct{}
	server *http.Server
}

func (p *port) Addr() net.Addr { return &net.TCPAddr{} }

func (p *port) Close() error {
	close(p.closed)
	return nil
}

func (p *port) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func address(i int) string { return fmt.Sprintf("10.0.0.%d:2380", i+1) }

// newCluster starts a cluster whose leader is member 0, and writes the key "precious".
func newCluster(t *testing.T, change func(*config.Config)) *cluster {
	c := newEmptyCluster(t, change)
	c.put("precious", "ONLY-COPY")
	return c
}

// newEmptyCluster starts a cluster whose leader is member 0.
func newEmptyCluster(t *testing.T, change func(*config.Config)) *cluster {
	core, logs := observer.New(zap.InfoLevel)
	c := &cluster{t: t, change: change, logger: zap.New(core), logs: logs, ports: map[string]*port{}}
	t.Cleanup(func() {
		for i := range c.members {
			c.stop(i)
		}
	})
	c.bootstrap(0, 1, 2)
	return c
}

// bootstrap starts some members on empty disks.
func (c *cluster) bootstrap(members ...int) {
	for _, i := range members {
		c.disks[i] = memfs.NewMem()
	}
	c.resume(members...)
}

// resume starts some members and waits until they are ready.
func (c *cluster) resume(members ...int) {
	for _, i := range members {
		must(c.t, c.start(i))
	}
	for _, i := range members {
		<-c.members[i].Server.Ready()
	}
}

func (c *cluster) start(i int) error {
	cfg := config.Default()
	cfg.Name, cfg.DataDir = fmt.Sprint("m", i), "data"
	cfg.Cluster.Initial = fmt.Sprintf("m0=http://%s,m1=http://%s,m2=http://%s", address(0), address(1), address(2))
	urls, err := config.ParseURLList([]string{"http://" + address(i)})
	must(c.t, err)
	cfg.Advertise.Peer = urls
	if i != 0 {
		cfg.Raft.ElectionMs *= 10 // so that member 0 always wins the first election
	}
	cfg.Raft.InitialTickAdvance = false
	if c.change != nil {
		c.change(&cfg)
	}
	m, err := app.StartMember(c.t.Context(), &cfg, app.Outside{
		FS: c.disks[i], Clock: clock.Real{}, Logger: c.logger, Rand: rand.New(rand.NewPCG(1, uint64(i))),
		Metrics:  observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{}),
		Sizes:    app.Sizes{WALSegmentBytes: 16 << 10, RevlogSegmentBytes: 8 << 10, RevlogTailBytes: 1 << 10},
		DialPeer: c.dial, Restarts: true,
		Repairing: func(peers http.Handler) { c.serve(i, peers) },
	})
	if err != nil {
		c.serve(i, nil)
		return err
	}
	c.members[i] = m
	c.serve(i, m.PeerHandler())
	return nil
}

// stop stops members one at a time, and waits until the leader has noticed.
func (c *cluster) stop(members ...int) {
	for _, i := range members {
		c.serve(i, nil)
		if m := c.members[i]; m != nil {
			c.members[i] = nil
			must(c.t, m.Stop())
		}
		<-time.After(6 * time.Second)
	}
}

// serve replaces the handler of a member's peer port. nil closes the port.
func (c *cluster) serve(i int, handler http.Handler) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.ports[address(i)]; old != nil {
		_ = old.server.Close()
		delete(c.ports, address(i))
	}
	if handler == nil {
		return
	}
	p := &port{conns: make(chan net.Conn), closed: make(chan struct{})}
	p.server = &http.Server{
		ErrorLog: log.New(io.Discard, "", 0),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			c.mu.Lock()
			intercept := c.intercept
			c.mu.Unlock()
			if intercept == nil || !intercept(w, r) {
				handler.ServeHTTP(w, r)
			}
		}),
	}
	c.ports[address(i)] = p
	go func() { _ = p.server.Serve(p) }()
}

func (c *cluster) setIntercept(f func(http.ResponseWriter, *http.Request) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.intercept = f
}

func (c *cluster) dial(_ context.Context, _, to string) (net.Conn, error) {
	c.mu.Lock()
	p := c.ports[to]
	c.mu.Unlock()
	if p != nil {
		near, far := net.Pipe()
		select {
		case p.conns <- far:
			return near, nil
		case <-p.closed:
		}
	}
	return nil, errors.New("connection refused")
}

func (c *cluster) put(key, value string) {
	c.t.Helper()
	var request wire.PutRequest
	must(c.t, request.UnmarshalWire(c.marshal(&pb.PutRequest{Key: []byte(key), Value: []byte(value)})))
	_, err := caller.Whole(c.members[0].Server.Put(caller.Blocking(c.t.Context()), &request))
	must(c.t, err)
}

func (c *cluster) compact(revision int64) {
	c.t.Helper()
	var request wire.CompactionRequest
	must(c.t, request.UnmarshalWire(c.marshal(&pb.CompactionRequest{Revision: revision, Physical: true})))
	_, err := c.members[0].Server.Compact(c.t.Context(), &request)
	must(c.t, err)
}

func (c *cluster) marshal(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	must(c.t, err)
	return b
}

// wantLogged checks how often any member has logged a message.
func (c *cluster) wantLogged(message string, want int) {
	c.t.Helper()
	if got := c.logs.FilterMessage(message).Len(); got != want {
		c.t.Errorf("%q was logged %d times, want %d", message, got, want)
	}
}

// id returns the ID of the cluster.
func (c *cluster) id() base.ClusterID { return base.ClusterID(c.members[0].Server.Header().ClusterID) }
