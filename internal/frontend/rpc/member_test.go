package rpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/server/closure"
	"keelson/internal/state"
)

// maxRequestBytes is a member's default request size limit.
const maxRequestBytes = 1572864

// fakeMember is a server that records the calls and returns what the test has set. It is healthy by
// default.
type fakeMember struct {
	closed closure.Set

	largestRenewal atomic.Int64 // the most leases in one call of LeaseRenewAll

	mu       sync.Mutex
	calls    []string
	incap    bool
	learner  bool
	leadless bool
	diverged bool   // never changes
	lost     func() // registered with the leader monitor

	err      error // returned by every method
	quotaErr error
	ttl      func(base.LeaseID) (int64, error)
	kv       *memKV // if set, serves the KV methods
	slow     SlowLog
	tracer   Tracer
	guard    *lifecycle.Guard
	during   func()    // called by every method
	async    hotServer // if nil, a fakeAsync is used
	watch    Watch
	frames   []*wire.Frame // the responses that RangeStream sends
}

// hotServer serves the hot requests.
type hotServer interface {
	KV
	Reads
}

func (m *fakeMember) called(what string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.during != nil {
		m.during()
	}
	m.calls = append(m.calls, what)
	return m.err
}

// took returns the calls that were recorded since the previous call to this method.
func (m *fakeMember) took() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	calls := m.calls
	m.calls = nil
	return calls
}

func (m *fakeMember) Header() wire.ResponseHeader {
	return wire.ResponseHeader{ClusterID: 1, MemberID: 2, Revision: 3, RaftTerm: 4}
}
func (m *fakeMember) HasLeader() bool { return !m.leadless }
func (m *fakeMember) IsLearner() bool { return m.learner }
func (m *fakeMember) IsCapable() bool { return !m.incap }

func (m *fakeMember) Register(lost func()) func() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lost = lost
	return func() {}
}

func (m *fakeMember) Authenticate(_ context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return &pb.AuthenticateResponse{
			Header: &pb.ResponseHeader{MemberId: 2},
			Token:  r.Name + "'s token",
		}, m.called(
			"Authenticate",
		)
}

func (m *fakeMember) AuthRequest(
	_ context.Context,
	kind wire.Kind,
	r proto.Message,
) (*pb.ResponseHeader, *state.AuthResult, error) {
	return &pb.ResponseHeader{MemberId: 2}, &state.AuthResult{
		Enabled:  true,
		Revision: 7,
		Names:    []string{"a", "b"},
		Permissions: []*authpb.Permission{
			{Key: []byte("k")},
		},
	}, m.called(fmt.Sprintf("%d %s", kind, r.ProtoReflect().Descriptor().Name()))
}

func (m *fakeMember) HasSpace(cost int64) bool {
	return m.CheckQuota(context.Background(), cost) == nil
}

func (m *fakeMember) CheckQuota(_ context.Context, cost int64) error {
	if m.quotaErr != nil && cost > 0 {
		return m.quotaErr
	}
	return nil
}

func (m *fakeMember) Range(ctx context.Context, r *wire.RangeRequest) (caller.Response, error) {
	if m.kv != nil {
		return asSource(m.kv.Range(ctx, r))
	}
	kv := wire.AppendKeyValue(nil, r.Key, 1, 2, 3, []byte("value"), 0)
	return asSource(wire.NewRangeResponse(m.Header(), [][]byte{kv}, false, 1), m.called("Range"))
}

// asSource returns a large response as a source.
func asSource(f *wire.Frame, err error) (caller.Response, error) {
	if err != nil {
		return caller.Response{}, err
	}
	return caller.Response{Source: &frameSource{Reader: bytes.NewReader(f.Bytes()), resp: f.Bytes()}}, nil
}

func (m *fakeMember) RangeStream(_ context.Context, _ *wire.RangeRequest, send func(caller.RangeSource) error) error {
	for _, f := range m.frames {
		if err := send(&frameSource{Reader: bytes.NewReader(f.Bytes()), resp: f.Bytes()}); err != nil {
			return err
		}
	}
	return m.called("RangeStream")
}

func (m *fakeMember) Put(context.Context, *wire.PutRequest) (caller.Response, error) {
	return caller.Response{Frame: wire.NewPutResponse(m.Header(), nil)}, m.called("Put")
}

func (m *fakeMember) DeleteRange(
	ctx context.Context,
	r *wire.DeleteRangeRequest,
) (caller.Response, error) {
	if m.kv != nil {
		return asSource(m.kv.DeleteRange(ctx, r))
	}
	return caller.Response{Frame: wire.NewDeleteRangeResponse(m.Header(), 1, nil)}, m.called("DeleteRange")
}

func (m *fakeMember) Txn(ctx context.Context, r *wire.TxnRequest) (caller.Response, error) {
	if m.kv != nil {
		return asSource(m.kv.Txn(ctx, r))
	}
	return asSource(wire.NewTxnResponse(m.Header(), true, nil), m.called("Txn"))
}

func (m *fakeMember) Compact(context.Context, *wire.CompactionRequest) (*wire.Frame, error) {
	return wire.NewCompactionResponse(m.Header()), m.called("Compact")
}

func (m *fakeMember) LeaseGrant(_ context.Context, r *wire.LeaseGrantRequest) (caller.Response, error) {
	granted := wire.AppendLeaseKeepAliveResponse(nil, wire.ResponseHeader{MemberID: 2}, 77, r.TTL) // the same fields
	return caller.Response{Bytes: granted}, m.called("LeaseGrant")
}

func (m *fakeMember) LeaseRevoke(context.Context, *wire.LeaseRevokeRequest) (caller.Response, error) {
	return caller.Response{Frame: wire.NewHeaderResponse(wire.ResponseHeader{})}, m.called("LeaseRevoke")
}

func (m *fakeMember) LeaseRenewAll(_ context.Context, ids []base.LeaseID, respond func(base.LeaseID, int64)) error {
	m.largestRenewal.Store(max(m.largestRenewal.Load(), int64(len(ids))))
	for _, id := range ids {
		ttl, err := m.ttl(id)
		if err != nil && !errors.Is(err, errs.ErrLeaseNotFound) {
			return err
		}
		respond(id, ttl)
	}
	return nil
}

func (m *fakeMember) RenewNow(caller.Client, base.LeaseID) (int64, bool, error) { return 0, false, nil }

func (m *fakeMember) LeaseTimeToLive(
	_ context.Context,
	r *wire.LeaseTimeToLiveRequest,
) (*pb.LeaseTimeToLiveResponse, error) {
	return &pb.LeaseTimeToLiveResponse{ID: int64(r.ID), TTL: 59, GrantedTTL: 60}, m.called("LeaseTimeToLive")
}

func (m *fakeMember) LeaseLeases(context.Context) (*pb.LeaseLeasesResponse, error) {
	return &pb.LeaseLeasesResponse{Leases: []*pb.LeaseStatus{{ID: 5}}}, m.called("LeaseLeases")
}

func (m *fakeMember) MemberAdd(context.Context, *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	return &pb.MemberAddResponse{}, m.called("MemberAdd")
}

func (m *fakeMember) MemberRemove(context.Context, *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	return &pb.MemberRemoveResponse{}, m.called("MemberRemove")
}

func (m *fakeMember) MemberUpdate(context.Context, *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	return &pb.MemberUpdateResponse{}, m.called("MemberUpdate")
}

func (m *fakeMember) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{}, m.called("MemberList")
}

func (m *fakeMember) MemberPromote(context.Context, *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	return &pb.MemberPromoteResponse{}, m.called("MemberPromote")
}

func (m *fakeMember) Alarm(context.Context, *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	return &pb.AlarmResponse{}, m.called("Alarm")
}

func (m *fakeMember) Withdrawn() bool { return m.diverged }

func (m *fakeMember) Diverged() bool { return m.diverged }

func (m *fakeMember) Problems() []base.Problem {
	return []base.Problem{{Kind: base.ProblemPaused, Text: "m\u00fcde"}}
}

func (m *fakeMember) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{Version: "3.7.1"}, m.called("Status")
}

func (m *fakeMember) Defragment(context.Context, *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	return &pb.DefragmentResponse{}, m.called("Defragment")
}

func (m *fakeMember) Hash(context.Context, *pb.HashRequest) (*pb.HashResponse, error) {
	return &pb.HashResponse{}, m.called("Hash")
}

func (m *fakeMember) HashKV(context.Context, *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	return &pb.HashKVResponse{CompactRevision: -1}, m.called("HashKV")
}

func (m *fakeMember) Snapshot(_ context.Context, _ *pb.SnapshotRequest, send func(*pb.SnapshotResponse) error) error {
	for _, blob := range []string{"one", "two"} {
		if err := send(&pb.SnapshotResponse{Blob: []byte(blob)}); err != nil {
			return err
		}
	}
	return m.called("Snapshot")
}

func (m *fakeMember) MoveLeader(context.Context, *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	return &pb.MoveLeaderResponse{}, m.called("MoveLeader")
}

func (m *fakeMember) Downgrade(context.Context, *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	return &pb.DowngradeResponse{}, m.called("Downgrade")
}

func (m *fakeMember) EncryptionStatus(
	context.Context,
	*keelsonv1.EncryptionStatusRequest,
) (*keelsonv1.EncryptionStatusResponse, error) {
	return &keelsonv1.EncryptionStatusResponse{}, m.called("EncryptionStatus")
}

func (m *fakeMember) RotateKeys(context.Context, *keelsonv1.RotateKeysRequest) (*keelsonv1.RotateKeysResponse, error) {
	return &keelsonv1.RotateKeysResponse{}, m.called("RotateKeys")
}

func (m *fakeMember) BackupStatus(
	context.Context,
	*keelsonv1.BackupStatusRequest,
) (*keelsonv1.BackupStatusResponse, error) {
	return &keelsonv1.BackupStatusResponse{}, m.called("BackupStatus")
}

func (m *fakeMember) BackupNow(context.Context, *keelsonv1.BackupNowRequest) (*keelsonv1.BackupNowResponse, error) {
	return &keelsonv1.BackupNowResponse{}, m.called("BackupNow")
}

func (m *fakeMember) BackupObjects(
	context.Context,
	*keelsonv1.BackupObjectsRequest,
	func(*keelsonv1.BackupObjectsResponse) error,
) error {
	return m.called("BackupObjects")
}

func (m *fakeMember) BackupRead(
	context.Context,
	*keelsonv1.BackupReadRequest,
	func(*keelsonv1.BackupReadResponse) error,
) error {
	return m.called("BackupRead")
}

func (m *fakeMember) BackupCheck(
	context.Context,
	*keelsonv1.BackupCheckRequest,
) (*keelsonv1.BackupCheckResponse, error) {
	return &keelsonv1.BackupCheckResponse{}, m.called("BackupCheck")
}

func (m *fakeMember) TLSStatus(context.Context, *keelsonv1.TLSStatusRequest) (*keelsonv1.TLSStatusResponse, error) {
	return &keelsonv1.TLSStatusResponse{}, m.called("TLSStatus")
}

func (m *fakeMember) ScrubStatus(
	context.Context,
	*keelsonv1.ScrubStatusRequest,
) (*keelsonv1.ScrubStatusResponse, error) {
	return &keelsonv1.ScrubStatusResponse{}, m.called("ScrubStatus")
}

func (m *fakeMember) Admission(context.Context, *keelsonv1.AdmissionRequest) (*keelsonv1.AdmissionResponse, error) {
	return &keelsonv1.AdmissionResponse{}, m.called("Admission")
}

func (m *fakeMember) ScrubNow(context.Context, *keelsonv1.ScrubNowRequest) (*keelsonv1.ScrubNowResponse, error) {
	return &keelsonv1.ScrubNowResponse{}, m.called("ScrubNow")
}

func (m *fakeMember) History(context.Context, *keelsonv1.HistoryRequest) (*keelsonv1.HistoryResponse, error) {
	return &keelsonv1.HistoryResponse{}, m.called("History")
}

func (m *fakeMember) SearchKeys(context.Context, *keelsonv1.SearchKeysRequest) (*keelsonv1.SearchKeysResponse, error) {
	return &keelsonv1.SearchKeysResponse{}, m.called("SearchKeys")
}

func (m *fakeMember) Series(context.Context, *keelsonv1.SeriesRequest) (*keelsonv1.SeriesResponse, error) {
	return &keelsonv1.SeriesResponse{}, m.called("Series")
}

func (m *fakeMember) Survey(context.Context, *keelsonv1.SurveyRequest) (*keelsonv1.SurveyResponse, error) {
	return &keelsonv1.SurveyResponse{}, m.called("Survey")
}

func (m *fakeMember) Relay(context.Context, *keelsonv1.RelayRequest) (*keelsonv1.RelayResponse, error) {
	return &keelsonv1.RelayResponse{}, m.called("Relay")
}

func (m *fakeMember) ConsoleCode(
	context.Context,
	*keelsonv1.ConsoleCodeRequest,
) (*keelsonv1.ConsoleCodeResponse, error) {
	return &keelsonv1.ConsoleCodeResponse{}, m.called("ConsoleCode")
}

func (m *fakeMember) RevisionAt(context.Context, *keelsonv1.RevisionAtRequest) (*keelsonv1.RevisionAtResponse, error) {
	return &keelsonv1.RevisionAtResponse{}, m.called("RevisionAt")
}

func (m *fakeMember) Usage(context.Context, *keelsonv1.UsageRequest) (*keelsonv1.UsageResponse, error) {
	return &keelsonv1.UsageResponse{}, m.called("Usage")
}

func (m *fakeMember) Top(context.Context, *keelsonv1.TopRequest) (*keelsonv1.TopResponse, error) {
	return &keelsonv1.TopResponse{}, m.called("Top")
}

func (m *fakeMember) Slow(context.Context, *keelsonv1.SlowRequest) (*keelsonv1.SlowResponse, error) {
	return &keelsonv1.SlowResponse{}, m.called("Slow")
}

// counters is an Observer that records the calls.
type counters struct {
	mu       sync.Mutex
	seen     map[string]int
	finished chan string // "/service/method code" of each handled call
}

func newCounters() *counters {
	return &counters{seen: map[string]int{}, finished: make(chan string, 100)}
}

func (c *counters) count(what string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seen[what] += n
}

func (c *counters) get(what string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen[what]
}

func (c *counters) Method(service, method string, kind MethodKind) MethodObserver {
	c.count("known "+service+" "+string(kind), 1)
	return methodCounters{c, "/" + service + "/" + method}
}
func (c *counters) ClientRequest(kind MethodKind, version string) {
	c.count("client "+string(kind)+" "+version, 1)
}
func (c *counters) BytesReceived(n int) { c.count("bytes received", n) }
func (c *counters) BytesSent(n int)     { c.count("bytes sent", n) }
func (c *counters) StreamFailed(direction, api string) {
	c.count(api+" failed to "+direction, 1)
}
func (c *counters) WatchSending() time.Time { return time.Time{} }
func (c *counters) WatchSent(_ time.Time, events int, control bool) {
	if events == 0 && control {
		c.count("control sent", 1)
	}
	c.count("events sent", events)
}

type methodCounters struct {
	c    *counters
	name string
}

func (m methodCounters) Started() time.Time { m.c.count(m.name+" started", 1); return time.Time{} }
func (m methodCounters) Received()          { m.c.count(m.name+" received", 1) }
func (m methodCounters) Sent()              { m.c.count(m.name+" sent", 1) }
func (m methodCounters) Handled(code codes.Code, _ time.Time) {
	m.c.count(m.name+" "+code.String(), 1)
	m.c.finished <- m.name + " " + code.String()
}

// running is a member served over an in-memory connection.
type running struct {
	member   *fakeMember
	counters *counters
	health   *health.Server
	conn     *grpc.ClientConn
	local    *Local
	dial     func(context.Context, string) (net.Conn, error)
}

// deps returns Deps that all use m.
func (m *fakeMember) deps(o Observer) Deps {
	if m.slow.Logger == nil {
		m.slow = SlowLog{Logger: zap.NewNop(), Clock: clock.Real{}}
	}
	if m.async == nil {
		m.async = &fakeAsync{fakeMember: m}
	}
	return Deps{
		KV:          m.async,
		Reads:       m.async,
		Lease:       m,
		Watch:       m.watch,
		Cluster:     m,
		Maintenance: m,
		Versions:    m,
		Operations:  m,
		Auth:        m,
		Info:        m,
		Quota:       m,
		Health:      m,
		Observer:    o,
		MaxTxnOps:   128,
		Slow:        m.slow,
		Tracer:      m.tracer,
		Guard:       m.guard,
		Closed:      &m.closed,
	}
}

// serve starts the services of a member. They stop when the test ends.
func serve(t *testing.T, m *fakeMember) *running {
	t.Helper()
	r := &running{member: m, counters: newCounters(), health: health.NewServer()}
	srv := grpcserver.New(grpcserver.Config{
		Clock:        clock.Real{},
		Logger:       zap.NewNop(),
		MaxRecvBytes: MaxMessageBytes(maxRequestBytes),
		Codec:        NewCodec(r.counters),
	})
	r.local = Register(srv, m.deps(r.counters), r.health)
	listener := bufconn.Listen(1 << 20)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = srv.Serve(listener) // returns when Stop is called
	}()
	t.Cleanup(func() { srv.Stop(); <-served })

	r.dial = func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) }
	conn, err := grpc.NewClient("passthrough:///member", grpc.WithContextDialer(r.dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallSendMsgSize(1<<30), grpc.MaxCallRecvMsgSize(1<<30)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	r.conn = conn
	return r
}

// client returns etcd's client, connected to the member.
func (r *running) client(t *testing.T) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{"passthrough:///member"}, Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(r.dial)}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}
