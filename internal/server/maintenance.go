package server

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
)

// Status returns the state of this member.
func (s *Server) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if err := s.callers.CheckKnown(ctx); err != nil {
		return nil, err
	}
	st, sizes := s.rep.State(), s.Log().Stats()
	res := &pb.StatusResponse{
		Header:           s.pbHeader(s.revision()),
		Version:          s.cfg.Version,
		StorageVersion:   s.Versions.Storage(),
		DbSize:           sizes.Bytes,
		DbSizeInUse:      sizes.LiveBytes,
		DbSizeQuota:      s.cfg.QuotaBytes,
		Leader:           uint64(st.Leader),
		RaftIndex:        uint64(s.rep.Committed()),
		RaftTerm:         uint64(st.Term),
		RaftAppliedIndex: uint64(s.Applied()),
		IsLearner:        s.IsLearner(),
		DowngradeInfo:    &pb.DowngradeInfo{},
	}
	if job := s.cfg.Machine.Members.DowngradeJob(); job.Enabled {
		res.DowngradeInfo.Enabled, res.DowngradeInfo.TargetVersion = true, job.Target
	}
	if st.Leader == 0 {
		res.Errors = append(res.Errors, errs.ErrNoLeader.Text)
	}
	// Tools take any error to mean that the member is down, so problems that do not reject requests are omitted.
	if reason := s.Health.Unfit(); reason != "" {
		res.Errors = append(res.Errors, reason)
	}
	for _, a := range s.cfg.Machine.Alarms.List(alarm.None) {
		res.Errors = append(res.Errors, fmt.Sprintf("memberID:%d alarm:%s", uint64(a.Member), a.Kind))
	}
	return res, nil
}

// Alarm lists, raises or disarms alarms. Permissions are checked only here and not when the entry is applied,
// because members raise alarms too.
func (s *Server) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	check := s.callers.CheckRoot
	if r.Action == pb.AlarmRequest_GET {
		check = s.callers.CheckKnown
	}
	if err := check(ctx); err != nil {
		return nil, err
	}
	if _, known := pb.AlarmRequest_AlarmAction_name[int32(r.Action)]; !known {
		return nil, errs.ErrUnknownMethod
	}
	res, err := s.Propose(ctx, wire.KindAlarm, r)
	if err != nil {
		return nil, err
	}
	out := &pb.AlarmResponse{Header: s.pbHeader(res.Revision)}
	for _, a := range res.Alarms {
		out.Alarms = append(out.Alarms, &pb.AlarmMember{MemberID: uint64(a.Member), Alarm: pb.AlarmType(a.Kind)})
	}
	return out, nil
}

// Defragment releases the space of dead records. Reads and writes continue.
func (s *Server) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if err := s.callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if err := s.Space.Defragment(ctx); err != nil {
		return nil, s.readError(err)
	}
	return &pb.DefragmentResponse{}, nil
}

// Hash returns a hash of the whole state of this member.
func (s *Server) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	if err := s.callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	start := s.cfg.Clock.Now()
	h, rev, err := s.kv.Hash(ctx)
	s.cfg.Metrics.HashTook(s.cfg.Clock.Now().Sub(start))
	if err != nil {
		return nil, s.readError(err)
	}
	return &pb.HashResponse{Header: s.pbHeader(rev), Hash: h}, nil
}

// HashKV returns a hash of the key space at a revision. The hash is the same on all members.
func (s *Server) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	if err := s.callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	return s.hashKV(ctx, r)
}

func (s *Server) hashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	start := s.cfg.Clock.Now()
	h, rev, err := s.kv.HashKV(ctx, r.Revision)
	s.cfg.Metrics.HashKVTook(s.cfg.Clock.Now().Sub(start))
	if err != nil {
		return nil, s.readError(err)
	}
	return &pb.HashKVResponse{
		Header: s.pbHeader(rev), Hash: h.Hash, CompactRevision: h.CompactRev, HashRevision: h.Revision,
	}, nil
}

// The web pages use the methods below.

// Alarms lists the raised alarms.
func (s *Server) Alarms() []alarm.Alarm { return s.cfg.Machine.Alarms.List(alarm.None) }

// Read reads one key as a client would, for health checks. It counts as a request.
func (s *Server) Read(ctx context.Context, linearizable bool) error {
	r := &wire.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Limit: 1, KeysOnly: true, Serializable: !linearizable}
	_, src, err := s.Range(caller.AsRoot(ctx), r)
	if err == nil {
		src.Close()
	}
	return err
}

// Machine returns the replicated state, for metrics.
func (s *Server) Machine() *state.Machine { return s.cfg.Machine }

// CheckRoot returns an error unless authentication is disabled or the caller has the root role.
func (s *Server) CheckRoot(ctx context.Context) error { return s.callers.CheckRoot(ctx) }

// KnownCaller returns the user of a call. If authentication is enabled, it returns an error for a call without
// a user.
func (s *Server) KnownCaller(ctx context.Context) (auth.Caller, error) {
	who, err := s.callers.Of(ctx)
	if err == nil {
		err = who.CheckKnown()
	}
	return who, err
}

// User returns the name that a client has logged in with. It returns "" if the client has not logged in or
// authentication is disabled.
func (s *Server) User(c caller.Client) string {
	who, err := s.callers.Now(c)
	if err != nil {
		return ""
	}
	return who.Name()
}

// TakeCheckpoint takes a checkpoint, keeps the given number of the newest checkpoints, and deletes the files
// that only older checkpoints needed.
func (s *Server) TakeCheckpoint(ctx context.Context, keep int) error {
	return s.checkpoints.Take(ctx, keep)
}
