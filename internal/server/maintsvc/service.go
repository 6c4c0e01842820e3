package maintsvc

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/leader"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/storage/revlog"
)

// Config is the configuration of a Service.
type Config struct {
	Version    string // of this program, such as "3.7.1"
	QuotaBytes int64  // negative means no quota

	Machine *state.Machine
	Member  Member
	Replica Replica
	Leader  *leader.Tracker
	Callers *caller.Resolver
	// Header returns a response header for a revision.
	Header func(revision int64) *pb.ResponseHeader
	// StorageVersion returns the version of etcd whose database format is exported.
	StorageVersion func() string
	// Unfit returns why the member cannot do its job, or "" if it can.
	Unfit func() string
	// Defragment releases the space of dead records.
	Defragment func(context.Context) error
	// Export streams a snapshot in etcd's format.
	Export func(ctx context.Context, send func(*pb.SnapshotResponse) error) error
	// ReadError converts an error from storage into the error to return. It stops the member if the storage is broken.
	ReadError func(error) error
	Metrics   Metrics
	Clock     clock.Clock
}

// Member is the interface through which a Service uses the member that it belongs to.
type Member interface {
	// Applied returns the last applied index.
	Applied() base.Index
	IsLearner() bool
	// Log returns the current revision log.
	Log() *revlog.Log
	// Propose puts a request into the log and waits until it is applied.
	Propose(ctx context.Context, kind wire.Kind, m proto.Message) (*state.Result, error)
}

// Replica is the subset of the member's raft replica that a Service uses.
type Replica interface {
	State() replica.State
	Committed() base.Index
}

// Metrics are the metrics that a Service sets. They are called from many goroutines.
type Metrics interface {
	HashTook(d time.Duration)   // time to hash the whole state
	HashKVTook(d time.Duration) // time to hash the key space at a revision
}

// Service serves etcdserverpb.Maintenance. All methods may be called from any goroutine.
type Service struct{ cfg Config }

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg} }

// Status returns the state of this member.
func (s *Service) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if err := s.cfg.Callers.CheckKnown(ctx); err != nil {
		return nil, err
	}
	st, sizes := s.cfg.Replica.State(), s.cfg.Member.Log().Stats()
	v := s.cfg.Machine.KV.View()
	defer v.Release()
	res := &pb.StatusResponse{
		Header:           s.cfg.Header(v.Revision()),
		Version:          s.cfg.Version,
		StorageVersion:   s.cfg.StorageVersion(),
		DbSize:           sizes.Bytes,
		DbSizeInUse:      sizes.LiveBytes,
		DbSizeQuota:      s.cfg.QuotaBytes,
		Leader:           uint64(st.Leader),
		RaftIndex:        uint64(s.cfg.Replica.Committed()),
		RaftTerm:         uint64(st.Term),
		RaftAppliedIndex: uint64(s.cfg.Member.Applied()),
		IsLearner:        s.cfg.Member.IsLearner(),
		DowngradeInfo:    &pb.DowngradeInfo{},
	}
	if job := s.cfg.Machine.Members.DowngradeJob(); job.Enabled {
		res.DowngradeInfo.Enabled, res.DowngradeInfo.TargetVersion = true, job.Target
	}
	if st.Leader == 0 {
		res.Errors = append(res.Errors, errs.ErrNoLeader.Text)
	}
	// Tools take any error to mean that the member is down, so problems that do not reject requests are omitted.
	if reason := s.cfg.Unfit(); reason != "" {
		res.Errors = append(res.Errors, reason)
	}
	for _, a := range s.cfg.Machine.Alarms.List(alarm.None) {
		res.Errors = append(res.Errors, fmt.Sprintf("memberID:%d alarm:%s", uint64(a.Member), a.Kind))
	}
	return res, nil
}

// Alarm lists, raises or disarms alarms. Permissions are checked only here and not when the entry is applied,
// because members raise alarms too.
func (s *Service) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	check := s.cfg.Callers.CheckRoot
	if r.Action == pb.AlarmRequest_GET {
		check = s.cfg.Callers.CheckKnown
	}
	if err := check(ctx); err != nil {
		return nil, err
	}
	if _, known := pb.AlarmRequest_AlarmAction_name[int32(r.Action)]; !known {
		return nil, errs.ErrUnknownMethod
	}
	res, err := s.cfg.Member.Propose(ctx, wire.KindAlarm, r)
	if err != nil {
		return nil, err
	}
	out := &pb.AlarmResponse{Header: s.cfg.Header(res.Revision)}
	for _, a := range res.Alarms {
		out.Alarms = append(out.Alarms, &pb.AlarmMember{MemberID: uint64(a.Member), Alarm: pb.AlarmType(a.Kind)})
	}
	return out, nil
}

// Defragment releases the space of dead records. Reads and writes continue.
func (s *Service) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if err := s.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if err := s.cfg.Defragment(ctx); err != nil {
		return nil, s.cfg.ReadError(err)
	}
	return &pb.DefragmentResponse{}, nil
}

// These constants estimate the memory of the requests that read the whole store.
const (
	scanBytes          = 256 << 10 // for the records that have to be copied, such as encrypted ones
	exportBytes        = 1 << 20   // see ADR 4
	exportedLeaseBytes = 256       // a snapshot works on its own copy of the leases
)

// Hash returns a hash of the whole state of this member.
func (s *Service) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	if err := s.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	reserved, err := caller.Reserve(ctx, scanBytes)
	if err != nil {
		return nil, err
	}
	defer reserved.Close()
	start := s.cfg.Clock.Now()
	h, rev, err := s.cfg.Machine.KV.Hash(ctx)
	s.cfg.Metrics.HashTook(s.cfg.Clock.Now().Sub(start))
	if err != nil {
		return nil, s.cfg.ReadError(err)
	}
	return &pb.HashResponse{Header: s.cfg.Header(rev), Hash: h}, nil
}

// HashKV returns a hash of the key space at a revision. The hash is the same on all members.
func (s *Service) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	if err := s.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	reserved, err := caller.Reserve(ctx, scanBytes)
	if err != nil {
		return nil, err
	}
	defer reserved.Close()
	return s.HashKVForPeer(ctx, r)
}

// HashKVForPeer is HashKV without the permission check, because requests from other members have no user.
func (s *Service) HashKVForPeer(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	start := s.cfg.Clock.Now()
	h, rev, err := s.cfg.Machine.KV.HashKV(ctx, r.Revision)
	s.cfg.Metrics.HashKVTook(s.cfg.Clock.Now().Sub(start))
	if err != nil {
		return nil, s.cfg.ReadError(err)
	}
	return &pb.HashKVResponse{
		Header: s.cfg.Header(rev), Hash: h.Hash, CompactRevision: h.CompactRev, HashRevision: h.Revision,
	}, nil
}

// Snapshot streams a snapshot to a client. See catchup.Manager.Export.
func (s *Service) Snapshot(
	ctx context.Context,
	_ *pb.SnapshotRequest,
	send func(*pb.SnapshotResponse) error,
) error {
	if err := s.cfg.Callers.CheckRoot(ctx); err != nil {
		return err
	}
	reserved, err := caller.Reserve(ctx, exportBytes+s.cfg.Machine.Leases.Len()*exportedLeaseBytes)
	if err != nil {
		return err
	}
	defer reserved.Close()
	err = s.cfg.Export(ctx, send)
	var broken *revlog.CorruptError
	if errors.As(err, &broken) { // other errors concern this client alone
		return s.cfg.ReadError(err)
	}
	return err
}

// MoveLeader transfers the leadership and returns once the other member is the leader. It has no timeout other
// than ctx.
func (s *Service) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if err := s.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if s.cfg.Leader.Term() == 0 {
		return nil, errs.ErrNotLeader
	}
	if err := s.cfg.Leader.TransferTo(ctx, base.MemberID(r.TargetID)); err != nil {
		return nil, err
	}
	return &pb.MoveLeaderResponse{}, nil
}
