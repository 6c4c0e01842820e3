package rpc

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
	"keelson/internal/telemetry/traffic"
	"keelson/internal/testing/fakeclock"
)

// hubStore provides a history of puts to a real watch hub. It also implements the member's Watch interface.
type hubStore struct {
	hub    *watch.Hub
	clock  *fakeclock.Clock
	budget *memory.Budget // may be nil
	// known is closed when the permission for keys with the prefix "later" is known.
	known chan struct{}

	mu     sync.Mutex
	events []base.Event // one event per revision, starting at revision 2
	// compacted is the compaction revision, or -1 if there has been no compaction.
	compacted int64
}

func newHubStore(t *testing.T, cfg watch.Config) *hubStore {
	t.Helper()
	s := &hubStore{known: make(chan struct{}), compacted: -1, budget: cfg.Memory}
	s.clock = fakeclock.New(time.Unix(1_700_000_000, 0))
	cfg.Source, cfg.Clock = s.Acquire, s.clock
	s.hub = watch.NewHub(cfg)
	s.hub.Start()
	t.Cleanup(s.hub.Close)
	return s
}

func (s *hubStore) NewStream(context.Context) WatchStream { return s.hub.NewStream(nil) }
func (s *hubStore) NewServedStream(l *watch.ReadyList, owner watch.Owner, account *memory.Account) *watch.Stream {
	return s.hub.NewServedStream(l, owner, account)
}

// Rejection rejects keys with the suffix "secret". For keys with the prefix "later", it first waits until the
// known channel is closed.
func (s *hubStore) Rejection(_ context.Context, keys base.KeyRange) string {
	if strings.HasPrefix(string(keys.Key), "later") {
		<-s.known
	}
	if strings.HasSuffix(string(keys.Key), "secret") {
		return "you may not"
	}
	return ""
}

func (s *hubStore) RejectionNow(_ caller.Client, keys base.KeyRange) (string, bool) {
	if strings.HasPrefix(string(keys.Key), "later") {
		return "", false
	}
	return s.Rejection(context.Background(), keys), true
}

// put writes n revisions as one batch.
func (s *hubStore) put(n int, key string, value []byte) {
	s.mu.Lock()
	from := len(s.events)
	for range n {
		rev := int64(len(s.events) + 2)
		s.events = append(s.events, base.Event{Rev: base.Revision{Main: rev}, Key: []byte(key),
			KV: wire.AppendKeyValue(nil, []byte(key), rev, rev, 1, value, 0)})
	}
	batch := base.Batch{Revision: int64(len(s.events) + 1), Events: slices.Clone(s.events[from:])}
	s.mu.Unlock()
	s.hub.Publish(batch)
}

func (s *hubStore) Acquire() watch.SourceView {
	s.mu.Lock()
	defer s.mu.Unlock()
	return hubView{s.events, s.compacted}
}

type hubView struct {
	events    []base.Event
	compacted int64
}

func (v hubView) Revision() int64        { return int64(len(v.events) + 1) }
func (v hubView) CompactRevision() int64 { return v.compacted }
func (hubView) Release()                 {}
func (v hubView) Scan(from, to int64, yield func(base.Event) bool) error {
	for _, ev := range v.events[max(0, from-2) : to-1] {
		if !yield(ev) {
			break
		}
	}
	return nil
}
func (v hubView) KVAt(rev base.Revision) ([]byte, bool, error) {
	return v.events[rev.Main-2].KV, true, nil
}

// watchMember is a member that serves Watch.
type watchMember struct {
	local *Local
	*hubStore
	fake     *fakeMember
	counters *counters
	conn     *grpc.ClientConn
	pumps    []*watchPump
	meter    *traffic.Meter
}

func serveWatch(t *testing.T, fake *fakeMember, store *hubStore) *watchMember {
	t.Helper()
	m := &watchMember{hubStore: store, fake: fake, counters: newCounters(), meter: traffic.New(clock.Real{})}
	srv := grpcserver.New(grpcserver.Config{
		Clock:   clock.Real{},
		Logger:  zap.NewNop(),
		Codec:   NewCodec(m.counters),
		Memory:  store.budget,
		Account: func() grpcserver.Account { return m.meter.Open() },
	})
	g := &gate{info: fake, health: fake, observer: m.counters, user: func(caller.Client) string { return "joe" }}
	watches := newWatchService(g, store)
	m.pumps = watches.pumps
	m.local = &Local{duplexes: map[string]openFunc{}}
	m.local.handleStream(srv, "/etcdserverpb.Watch/Watch", watches.open)
	m.local.handleStream(srv, "/etcdserverpb.Lease/LeaseKeepAlive", newKeepAlives(g, fake).open)
	listener := bufconn.Listen(1 << 20)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = srv.Serve(listener) // returns when Stop is called
	}()
	t.Cleanup(func() { srv.Stop(); <-served })
	conn, err := grpc.NewClient(
		"passthrough:///member",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(
			func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
		),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)),
	)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	m.conn = conn
	return m
}

func (m *watchMember) open(t *testing.T, ctx context.Context) pb.Watch_WatchClient {
	t.Helper()
	stream, err := pb.NewWatchClient(m.conn).Watch(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return stream
}

func createWatch(req *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: req}}
}

func cancelWatch(id int64) *pb.WatchRequest {
	return &pb.WatchRequest{
		RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}},
	}
}

func ask(t *testing.T, stream pb.Watch_WatchClient, requests ...*pb.WatchRequest) {
	t.Helper()
	for _, req := range requests {
		if err := stream.Send(req); err != nil {
			t.Fatal(err)
		}
	}
}

func recv(t *testing.T, stream pb.Watch_WatchClient) *pb.WatchResponse {
	t.Helper()
	resp, err := stream.Recv()
	if err != nil {
		t.Fatal(err)
	}
	return resp
}
