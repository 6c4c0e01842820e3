package server

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/consensus/replica"
)

// HasLeader reports whether a leader is known.
func (s *Server) HasLeader() bool { return s.leader.Known() }

// StateChanged follows elections. It is called with the raft lock held.
func (s *Server) StateChanged(st replica.State) {
	s.Leases.StateChanged(st)
	s.Queues.LeaderChanged(s.cfg.Clock.Now())
	if s.leader.StateChanged(st) {
		s.cfg.Metrics.LeaderChanged()
	}
}

// firstOfTerm is called for the empty entry that a new leader proposes first.
func (s *Server) firstOfTerm(term base.Term) {
	s.reads.AskAgain() // a leader responds to read-index requests only after this entry
	if s.Leases.FirstOfTerm(term) {
		s.Versions.Elected()
	}
}

// MoveLeader transfers the leadership and returns once the other member is the leader. It has no timeout other
// than ctx.
func (s *Server) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	if err := s.callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if s.leader.Term() == 0 {
		return nil, errs.ErrNotLeader
	}
	if err := s.leader.TransferTo(ctx, base.MemberID(r.TargetID)); err != nil {
		return nil, err
	}
	return &pb.MoveLeaderResponse{}, nil
}
