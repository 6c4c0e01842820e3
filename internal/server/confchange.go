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

// changeAgain is how long a change of the membership waits before it is proposed again. A
// leader silently drops one that was forwarded to it while another one is under way.
const changeAgain = 2 * time.Second

// ProposeChange proposes a change of the membership until it is applied, and returns the
// members after it. It gives cc an ID and has no timeout but that of ctx.
// replica.ErrConfPending while another change is under way.
//
// All proposals have the same ID: the first one in the log is answered, and the others are
// refused when they are applied, because the member exists already, or does not any more.
// Only an update could be applied twice, and undo another one, so it is proposed once.
func (s *Server) ProposeChange(ctx context.Context, cc *raftpb.ConfChange) ([]membership.Member, error) {
	id, log, repeated := s.ids.next(), s.revlog.Load(), false
	cc.Id = proto.Uint64(id)
	w := s.waiters.new()
	w.id, w.start, w.prop.Conf = id, s.cfg.Clock.Now(), cc
	s.waiters.put(w)
	s.cfg.Metrics.ProposalPending(1)
	defer s.cfg.Metrics.ProposalPending(-1)
	if err := s.rep.Propose(&w.prop); err != nil {
		s.waiters.giveUp(w)
		return nil, proposalError(err)
	}
	again := s.cfg.Clock.NewTicker(changeAgain)
	defer again.Stop()
	// A member may learn of its own removal from another one only, and never get the entry.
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
			if out.err != nil && repeated && s.revlog.Load() != log { // a received state may contain the first proposal
				return nil, errs.ErrTimeout
			}
			if out.err != nil {
				return nil, out.err
			}
			return out.res.Members, nil
		case <-again.C():
			if cc.GetType() == raftpb.ConfChangeUpdateNode || !s.HasLeader() {
				continue
			}
			repeated = true
			// That this one is refused says nothing about the one before.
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
