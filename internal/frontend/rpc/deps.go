package rpc

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/server/closure"
	"keelson/internal/state"
	"keelson/internal/state/watch"
)

// The interfaces below are everything that this package needs from the server. Their methods are called
// concurrently and may block until ctx ends. They reject a request by returning an *errs.Error, possibly
// wrapped. Any other error that is neither a gRPC status nor a context error is sent as Unknown with its
// text. Requests own their memory, which never changes, so they may be kept. A returned frame belongs to
// the caller.

// Deps are the dependencies of the services.
type Deps struct {
	KV          KV
	Reads       Reads
	Lease       Lease
	Watch       Watch
	Cluster     Cluster
	Maintenance Maintenance
	Versions    Versions
	Operations  Operations
	Auth        Auth
	Info        Info
	Quota       Quota
	Health      Health
	Observer    Observer // nil disables metrics
	Tracer      Tracer   // nil disables tracing
	Slow        SlowLog
	// Closed holds the reasons to reject all clients. It may be nil.
	Closed *closure.Set
	// AuthFile is nil without --auth-file.
	AuthFile AuthFile
	// Guard recovers panics in read-only reporting methods and in the logging of slow calls. It may be nil.
	Guard *lifecycle.Guard
	// User returns the name of a call's user, or "" if there is none. It is called once for each
	// connection whose grpcserver.Account is a *traffic.Conn.
	User      func(caller.Client) string
	MaxTxnOps int // maximum number of operations in one list of a transaction
	// LimitWatch counts a new watcher against the limits, or returns the reason to reject it. If the release
	// function is not nil, it is called when the watcher ends. Neither function may block. If LimitWatch is nil,
	// there are no limits.
	LimitWatch func(c caller.Client, keys base.KeyRange) (release func(), reason string)
}

// Reads serves ranges. Package rpc has checked the rules that need no state. The server checks permissions and
// consistency.
type Reads interface {
	Range(*caller.Call, *wire.RangeRequest) (caller.Response, error)
	// RangeStream calls the send function for each message, from one goroutine. If that function returns an
	// error, the stream ends with the error. The send function closes the message.
	RangeStream(ctx context.Context, r *wire.RangeRequest, send func(caller.RangeSource) error) error
}

// KV serves the other hot requests, and compactions. See caller.Call for the ways in which a hot request can end.
type KV interface {
	Put(*caller.Call, *wire.PutRequest) (caller.Response, error)
	DeleteRange(*caller.Call, *wire.DeleteRangeRequest) (caller.Response, error)
	Txn(*caller.Call, *wire.TxnRequest) (caller.Response, error)
	LeaseGrant(*caller.Call, *wire.LeaseGrantRequest) (caller.Response, error)
	LeaseRevoke(*caller.Call, *wire.LeaseRevokeRequest) (caller.Response, error)
	Compact(context.Context, *wire.CompactionRequest) (*wire.Frame, error)
	// PutReads and TxnReads return how many bytes of stored values a request reads while it is
	// applied, which may be far more than the size of the request itself. They do not block.
	PutReads(r *wire.PutRequest) int
	TxnReads(r *wire.TxnRequest) int
	// Submit starts the pending writes. Abandon ends the wait for a pending read or write. They do not block.
	Submit()
	Abandon(id uint64, cause error)
}

// Lease serves the methods of etcdserverpb.Lease that are not hot.
type Lease interface {
	// LeaseRenewAll renews leases and calls the respond function for each lease in order, with the granted TTL in
	// seconds or 0 if the lease does not exist. An error ends the client's stream.
	LeaseRenewAll(ctx context.Context, ids []base.LeaseID, respond func(id base.LeaseID, ttl int64)) error
	// RenewNow renews one lease without waiting. If ok is false, use LeaseRenewAll.
	// errs.ErrLeaseNotFound does not end the stream; the client gets a response with TTL 0.
	RenewNow(c caller.Client, id base.LeaseID) (ttl int64, ok bool, err error)
	LeaseTimeToLive(context.Context, *wire.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error)
	LeaseLeases(context.Context) (*pb.LeaseLeasesResponse, error)
}

// Watch serves etcdserverpb.Watch. Locks and elections also use it, to wait for one key.
type Watch interface {
	// NewServedStream opens a Watch stream. The stream is added to the list l whenever it has something to send.
	NewServedStream(l *watch.ReadyList, owner watch.Owner, account *memory.Account) *watch.Stream
	// NewStream opens a stream whose responses are read with Next, for the client of ctx.
	NewStream(ctx context.Context) WatchStream
	// Rejection returns why the client may not watch the keys, or "" if it may.
	Rejection(ctx context.Context, keys base.KeyRange) (reason string)
	// RejectionNow is like Rejection, but never waits. If ok is false, use Rejection.
	RejectionNow(c caller.Client, keys base.KeyRange) (reason string, ok bool)
}

// WatchStream is one Watch stream of package watch. Create, Reject, Cancel and Progress are called
// from one goroutine, and Next from another. Close is called once. It may run concurrently with
// the other methods, and those methods may still be called after Close.
type WatchStream interface {
	Create(watch.CreateRequest)
	Reject(reason string)
	Cancel(id int64)
	Progress()
	// Next waits for the next response. It returns ctx's error, or the reason why the stream ended.
	Next(ctx context.Context) (watch.Response, error)
	Close()
}

// Cluster serves etcdserverpb.Cluster. The implementation must validate the peer URLs.
type Cluster interface {
	MemberAdd(context.Context, *pb.MemberAddRequest) (*pb.MemberAddResponse, error)
	MemberRemove(context.Context, *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error)
	MemberUpdate(context.Context, *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error)
	MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error)
	MemberPromote(context.Context, *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error)
}

// Maintenance serves etcdserverpb.Maintenance.
type Maintenance interface {
	Alarm(context.Context, *pb.AlarmRequest) (*pb.AlarmResponse, error)
	Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error)
	Defragment(context.Context, *pb.DefragmentRequest) (*pb.DefragmentResponse, error)
	Hash(context.Context, *pb.HashRequest) (*pb.HashResponse, error)
	HashKV(context.Context, *pb.HashKVRequest) (*pb.HashKVResponse, error)
	// Snapshot calls the send function for each message, from one goroutine. The message may be reused once
	// that function has returned.
	Snapshot(ctx context.Context, r *pb.SnapshotRequest, send func(*pb.SnapshotResponse) error) error
	MoveLeader(context.Context, *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error)
}

// Versions serves Downgrade of etcdserverpb.Maintenance.
type Versions interface {
	Downgrade(context.Context, *pb.DowngradeRequest) (*pb.DowngradeResponse, error)
}

// Operations serves keelson.v1.Operations.
type Operations interface {
	Survey(context.Context, *keelsonv1.SurveyRequest) (*keelsonv1.SurveyResponse, error)
	Relay(context.Context, *keelsonv1.RelayRequest) (*keelsonv1.RelayResponse, error)
	EncryptionStatus(context.Context, *keelsonv1.EncryptionStatusRequest) (*keelsonv1.EncryptionStatusResponse, error)
	RotateKeys(context.Context, *keelsonv1.RotateKeysRequest) (*keelsonv1.RotateKeysResponse, error)
	RevisionAt(context.Context, *keelsonv1.RevisionAtRequest) (*keelsonv1.RevisionAtResponse, error)
	History(context.Context, *keelsonv1.HistoryRequest) (*keelsonv1.HistoryResponse, error)
	SearchKeys(context.Context, *keelsonv1.SearchKeysRequest) (*keelsonv1.SearchKeysResponse, error)
	Series(context.Context, *keelsonv1.SeriesRequest) (*keelsonv1.SeriesResponse, error)
	ConsoleCode(context.Context, *keelsonv1.ConsoleCodeRequest) (*keelsonv1.ConsoleCodeResponse, error)
	BackupStatus(context.Context, *keelsonv1.BackupStatusRequest) (*keelsonv1.BackupStatusResponse, error)
	BackupNow(context.Context, *keelsonv1.BackupNowRequest) (*keelsonv1.BackupNowResponse, error)
	BackupCheck(context.Context, *keelsonv1.BackupCheckRequest) (*keelsonv1.BackupCheckResponse, error)
	BackupObjects(context.Context, *keelsonv1.BackupObjectsRequest, func(*keelsonv1.BackupObjectsResponse) error) error
	BackupRead(context.Context, *keelsonv1.BackupReadRequest, func(*keelsonv1.BackupReadResponse) error) error
	ScrubStatus(context.Context, *keelsonv1.ScrubStatusRequest) (*keelsonv1.ScrubStatusResponse, error)
	ScrubNow(context.Context, *keelsonv1.ScrubNowRequest) (*keelsonv1.ScrubNowResponse, error)
	TLSStatus(context.Context, *keelsonv1.TLSStatusRequest) (*keelsonv1.TLSStatusResponse, error)
	Admission(context.Context, *keelsonv1.AdmissionRequest) (*keelsonv1.AdmissionResponse, error)
	Usage(context.Context, *keelsonv1.UsageRequest) (*keelsonv1.UsageResponse, error)
	Top(context.Context, *keelsonv1.TopRequest) (*keelsonv1.TopResponse, error)
	Slow(context.Context, *keelsonv1.SlowRequest) (*keelsonv1.SlowResponse, error)
}

// Auth serves etcdserverpb.Auth.
type Auth interface {
	Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error)
	// AuthRequest serves all other requests. It may change r.
	AuthRequest(ctx context.Context, kind wire.Kind, r proto.Message) (*pb.ResponseHeader, *state.AuthResult, error)
}

// AuthFile is the file that declares users and roles. Each ctx identifies the client.
type AuthFile interface {
	// RejectDisable returns the error for a request to disable authentication.
	RejectDisable(ctx context.Context) error
	// Describe says whether the file is in force.
	Describe(ctx context.Context) string
}

// Info reports the state of this member. Its methods never block.
type Info interface {
	// Header returns a response header with all four fields set, including the store's current revision.
	Header() wire.ResponseHeader
	HasLeader() bool
	IsLearner() bool
	// IsCapable is false while this program does not support the version of the cluster.
	IsCapable() bool
}

// Quota enforces the space quota. CheckQuota is called before a request is served, with the number of bytes that
// the request may cost, which is always positive. CheckQuota raises the alarm when it rejects a request.
type Quota interface {
	CheckQuota(ctx context.Context, cost int64) error
	// HasSpace reports whether CheckQuota would let a request through without waiting.
	HasSpace(cost int64) bool
}

// Health reports problems of this member.
type Health interface {
	// Problems returns the current problems.
	Problems() []base.Problem
	// Withdrawn reports whether clients should use other members. It never blocks.
	Withdrawn() bool
	// Diverged reports whether the member has withdrawn because its data is wrong. It never blocks.
	Diverged() bool
	// Register arranges for the lost function to be called once, after no leader has been known for three
	// election timeouts. The returned unregister function may be called at any time.
	Register(lost func()) (unregister func())
}

// Observer counts calls and messages. Method is called once for each method, when the services are
// registered. The other methods are called from many goroutines.
type Observer interface {
	Method(service, method string, kind MethodKind) MethodObserver
	// ClientRequest counts a request by the API version that the client sent, or as "unknown" if the client sent
	// no version.
	ClientRequest(kind MethodKind, clientAPIVersion string)
	// BytesReceived and BytesSent count encoded messages, without framing.
	BytesReceived(n int)
	BytesSent(n int)
	// StreamFailed counts a stream that failed, unless the client canceled it. The direction is "send" or
	// "receive", and api is "watch" or "lease-keepalive".
	StreamFailed(direction, api string)
	// WatchSending is called before a watch response is sent, and its result is passed to WatchSent afterward.
	// The events argument is 0 for responses without events. For those responses, control is true if the response
	// creates or cancels a watcher, and false if it reports progress.
	WatchSending() time.Time
	WatchSent(started time.Time, events int, control bool)
}

// Tracer creates a span for each call.
type Tracer interface {
	// Begin is called before the first message. The context carries the client's metadata and peer.
	Begin(ctx context.Context, method string) Trace
}

// Trace is the span of one call. Request and Response may be called at the same time.
type Trace interface {
	// Request is called for each decoded request. The request is valid only until the method returns.
	Request(req any)
	// Response is called with the encoded responses of hot methods before they are sent. It is not
	// called for a response that is encoded while it is sent.
	Response(msg []byte)
	// End is called last, with the status that the client gets, or nil for OK.
	End(err error)
}

// MethodObserver counts the calls of one method, excluding calls that are rejected at the gate.
type MethodObserver interface {
	// Started returns the start time for Handled. It may be zero if durations are not measured.
	Started() time.Time
	Received() // counts one received message
	Sent()     // counts one sent message
	Handled(code codes.Code, started time.Time)
}

// MethodKind is the kind of a method. It is used as the value of a metric label.
type MethodKind string

// These are the kinds of methods. etcd has no method in which only the client streams.
const (
	Unary        MethodKind = "unary"
	ServerStream MethodKind = "server_stream"
	BidiStream   MethodKind = "bidi_stream"
)
