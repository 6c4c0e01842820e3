package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/clock"
)

// fakeMember fails each KV call with the error that the test has set, and counts the calls.
type fakeMember struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	err      atomic.Value
	calls    atomic.Int64
	noLeader atomic.Bool
	stuck    chan struct{} // receives when a renewal of stuckLease arrives
}

// The member never responds to a renewal of stuckLease, and ends the stream on a renewal of deniedLease.
const (
	stuckLease  = -1
	deniedLease = -2
)

func (m *fakeMember) Range(ctx context.Context, _ *pb.RangeRequest) (*pb.RangeResponse, error) {
	m.calls.Add(1)
	if m.noLeader.Load() && identify(ctx).needsLeader {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	err, _ := m.err.Load().(error)
	return &pb.RangeResponse{}, err
}

func (m *fakeMember) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	m.calls.Add(1)
	err, _ := m.err.Load().(error)
	return &pb.PutResponse{}, err
}

func (m *fakeMember) LeaseLeases(context.Context, *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	r := &pb.LeaseLeasesResponse{}
	r.ProtoReflect().SetUnknown(append([]byte{0x7a, 0x80, 0x80, 0xc0, 0x02}, make([]byte, 5<<20)...)) // field 15, 5 MiB
	return r, nil
}

// LeaseKeepAlive responds with the number of renewals so far as the TTL.
func (m *fakeMember) LeaseKeepAlive(s pb.Lease_LeaseKeepAliveServer) error {
	for {
		r, err := s.Recv()
		if err != nil {
			return nil
		}
		switch r.ID {
		case stuckLease:
			m.stuck <- struct{}{}
			<-s.Context().Done()
		case deniedLease:
			return rpctypes.ErrGRPCPermissionDenied
		}
		if err := s.Send(&pb.LeaseKeepAliveResponse{ID: r.ID, TTL: m.calls.Add(1)}); err != nil {
			return err
		}
	}
}

type server interface {
	Serve(net.Listener) error
	Stop()
}

// dialer connects to a server of a test. It ignores the address.
type dialer = func(ctx context.Context, address string) (net.Conn, error)

// serveInMemory serves without sockets, so that a test can run in a synctest bubble.
func serveInMemory(t *testing.T, s server) dialer {
	l := bufconn.Listen(256 << 10)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	return func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
}

// proxyToFake returns a fake member and a connection to a proxy in front of it.
func proxyToFake(t *testing.T) (*fakeMember, *grpc.ClientConn) {
	t.Helper()
	m := &fakeMember{stuck: make(chan struct{}, 1)}
	member := grpc.NewServer()
	pb.RegisterKVServer(member, m)
	pb.RegisterLeaseServer(member, m)
	_, proxy := proxyTo(t, member, clock.Real{})
	return m, dial(t, proxy)
}

// proxyTo starts a member and the smallest possible proxy in front of it, and returns that proxy and its dialer. The
// budget runs on the given clock.
func proxyTo(t *testing.T, member server, budgetClock clock.Clock) (*grpcProxy, dialer) {
	t.Helper()
	p := &grpcProxy{
		o:   proxyOptions{endpoints: []string{"member:2379"}},
		sys: System{Clock: budgetClock, Hostname: func() (string, error) { return "h", nil }},
		ctx: t.Context(), lg: zap.NewNop(), metrics: newMetrics(clock.Real{}),
	}
	p.sys.DialMember = serveInMemory(t, member)
	p.divideMemory(0)
	p.sys.Clock = clock.Real{}
	if err := p.connect(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.client.Close() })
	if err := p.buildServer(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.feeds.history.close)
	return p, serveInMemory(t, p.server)
}

// dial returns a connection whose gRPC library does not read ahead by more than the smallest window.
func dial(t *testing.T, proxy dialer) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///proxy", grpc.WithContextDialer(proxy),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(streamWindowBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func TestErrorsAreReturnedWithoutRetries(t *testing.T) {
	m, conn := proxyToFake(t)
	kv := pb.NewKVClient(conn)
	ctx := metadata.AppendToOutgoingContext(t.Context(), "token", "t")
	for _, want := range []error{
		rpctypes.ErrGRPCInvalidAuthToken, rpctypes.ErrGRPCAuthOldRevision, rpctypes.ErrGRPCNoLeader,
		rpctypes.ErrGRPCTimeout, rpctypes.ErrGRPCRequestTooManyRequests,
		// A write that fails with one of these errors may have been applied.
		rpctypes.ErrGRPCDeadlineExceeded, rpctypes.ErrGRPCCanceled, status.Error(codes.Canceled, "context canceled"),
	} {
		m.err.Store(want)
		m.calls.Store(0)
		_, readErr := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")})
		_, writeErr := kv.Put(ctx, &pb.PutRequest{Key: []byte("k")})
		if !errors.Is(readErr, want) || !errors.Is(writeErr, want) {
			t.Errorf("errors of a read and a write: got %v and %v, want %v", readErr, writeErr, want)
		}
		if got := m.calls.Load(); got != 2 {
			t.Errorf("%v: the member got %d calls, want 2", want, got)
		}
	}
}

func TestLargeResponseIsForwarded(t *testing.T) {
	_, conn := proxyToFake(t)
	_, err := pb.NewLeaseClient(conn).LeaseLeases(t.Context(), &pb.LeaseLeasesRequest{})
	if err != nil {
		t.Errorf("a lease list of 5 MiB: got %v, want no error", err)
	}
}

func TestCacheHonorsRequireLeader(t *testing.T) {
	m, conn := proxyToFake(t)
	kv := pb.NewKVClient(conn)
	m.noLeader.Store(true)
	for _, want := range []error{nil, rpctypes.ErrGRPCNoLeader, nil} {
		ctx := t.Context()
		if want != nil {
			ctx = clientv3.WithRequireLeader(ctx)
		}
		_, err := kv.Range(ctx, single("k"))
		if !errors.Is(err, want) {
			t.Errorf("a serializable read without a leader: got %v, want %v", err, want)
		}
	}
}

// One client's stuck or rejected renewal does not affect another's, and every TTL comes from a
// renewal of its own.
func TestRenewalsAreIsolated(t *testing.T) {
	m, conn := proxyToFake(t)
	renew := func(leases ...int64) pb.Lease_LeaseKeepAliveClient {
		s, err := pb.NewLeaseClient(conn).LeaseKeepAlive(t.Context())
		for _, id := range leases {
			if err == nil {
				err = s.Send(&pb.LeaseKeepAliveRequest{ID: id})
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	renew(stuckLease)
	<-m.stuck
	const renewals = 3 * maxRenewalBatch
	healthy := renew(slices.Repeat([]int64{7}, renewals)...)
	if err := healthy.CloseSend(); err != nil {
		t.Fatal(err)
	}
	_, err := renew(deniedLease).Recv()
	if !errors.Is(err, rpctypes.ErrGRPCPermissionDenied) {
		t.Errorf("the rejected renewal: got %v, want %v", err, rpctypes.ErrGRPCPermissionDenied)
	}
	for want := int64(1); want <= renewals; want++ {
		r, err := healthy.Recv()
		if r.GetTTL() != want {
			t.Fatalf("got response %v and error %v, want the member's renewal number %d", r, err, want)
		}
	}
	_, err = healthy.Recv()
	if !errors.Is(err, io.EOF) {
		t.Errorf("after the last response: got %v, want io.EOF", err)
	}
}

func TestStrayRegistrationIsSkipped(t *testing.T) {
	r := &registry{}
	r.mu.known = map[string]endpoints.Endpoint{
		"p/a": {Addr: "a:1", Metadata: `{"name":"a"}`},
		"p/b": {Addr: "b:1", Metadata: 7},
		"p/c": {},
	}
	if got := r.members(); len(got) != 1 || got[0].Name != "a" {
		t.Errorf("members: got %v, want only a", got)
	}
}

func TestCallLogOmitsPasswords(t *testing.T) {
	core, lines := observer.New(zap.InfoLevel)
	for method, request := range map[string]proto.Message{
		"Authenticate":       &pb.AuthenticateRequest{Password: "hunter2"},
		"UserAdd":            &pb.AuthUserAddRequest{Password: "hunter2"},
		"UserChangePassword": &pb.AuthUserChangePasswordRequest{Password: "hunter2"},
	} {
		b, err := proto.Marshal(request)
		if err != nil {
			t.Fatal(err)
		}
		callLogger{zap.New(core)}.of(t.Context(), "/etcdserverpb.Auth/"+method).request(&bytesMessage{b: b}, nil)
		if got := fmt.Sprint(lines.TakeAll()[0].ContextMap()); strings.Contains(got, "hunter2") {
			t.Errorf("log line of %s: got %s, want no password", method, got)
		}
	}
}
