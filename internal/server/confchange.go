package server

import (
	"context"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/membership"
)

// changeAgain is how long to wait before proposing a membership change again. A leader silently drops a
// forwarded change while another change is in progress.
const changeAgain = 2 * time.Second

// ProposeChange proposes a membership change repeatedly until it is applied, and returns the resulting
// members. It assigns cc an ID, and has no timeout other than ctx. It returns replica.ErrConfPending while
// another change is in progress.
//
// All proposals have the same ID. The first proposal in the log produces the response, and the others are rejected
// when they are applied, because the member has already been added or removed. Only an update could take effect
// twice and thereby undo another update, so an update is proposed only once.
func (s *Server) ProposeChange(ctx context.Context, cc *raftpb.ConfChange) ([]membership.Member, error) {
	return s.proposeChange(ctx, cc, 0)
}

// ProposeChangeAsLeader is like ProposeChange, but proposes the change only once, and only if this member leads in the
// given term. It is for changes that the leader has decided on, which must not reach a later leader.
func (s *Server) ProposeChangeAsLeader(ctx context.Context, term base.Term, cc *raftpb.ConfChange) error {
	_, err := s.proposeChange(ctx, cc, term)
	return err
}

// proposeChange proposes a change that is valid in the given term, or in any term if that is 0.
func (s *Server) proposeChange(
	ctx context.Context,
	cc *raftpb.ConfChange,
	term base.Term,
) ([]membership.Member, error) {
	id, log, repeated := s.ids.next(), s.revlog.Load(), false
	cc.Id = proto.Uint64(id)
	w := s.waiters.new()
	w.id, w.start, w.prop.Conf, w.prop.Term = id, s.cfg.Clock.Now(), cc, term
	s.waiters.put(w)
	s.cfg.Metrics.ProposalPending(1)
	defer s.cfg.Metrics.ProposalPending(-1)
	if err := s.rep.Propose(&w.prop); err != nil {
		s.waiters.giveUp(w)
		return nil, proposalError(err)
	}
	again := s.cfg.Clock.NewTicker(changeAgain)
	defer again.Stop()
	// A member may learn of its own removal only from a peer, and never receive the entry.
	var removed <-chan struct{}
	if cc.GetType() == raftpb.ConfChangeRemoveNode && base.MemberID(cc.GetNodeId()) == s.cfg.MemberID {
		removed = s.Cluster.Removed()
	}
	for {
		select {
		case <-removed:
			s.waiters.giveUp(w)
			return slices.DeleteFunc(
				s.cfg.Machine.Members.All(),
				func(m membership.Member) bool { return m.ID == s.cfg.MemberID },
			), nil
		case out := <-w.done:
			if out.err != nil && repeated && s.revlog.Load() != log { // a received snapshot may contain the first proposal
				return nil, errs.ErrTimeout
			}
			if out.err != nil {
				return nil, out.err
			}
			return out.res.Members, nil
		case <-again.C():
			if term != 0 && s.leader.Term() != term {
				s.waiters.giveUp(w)
				return nil, errs.ErrNotLeader
			}
			if term != 0 || cc.GetType() == raftpb.ConfChangeUpdateNode || !s.HasLeader() {
				continue
			}
			repeated = true
			// A rejection of this proposal says nothing about the earlier one.
			if err := s.rep.Propose(&replica.Proposal{Conf: cc}); err != nil {
				s.log.Debug("a configuration change was not proposed again", zap.Error(err))
			}
		case <-ctx.Done():
			return nil, s.abandon(w, lifecycle.Cause(ctx))
		case <-s.life.Done():
			s.waiters.giveUp(w)
			return nil, errs.ErrStopped
		}
	}
}
