package membersvc

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/server/caller"
	"keelson/internal/state/membership"
)

// readyShare is the fraction of the leader's log that a learner must have before it can be promoted.
const readyShare = 0.9

// MemberPromote makes a learner a voter.
func (m *Manager) MemberPromote(ctx context.Context, r *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	all, err := m.Promote(ctx, base.MemberID(r.ID))
	if err != nil {
		return nil, err
	}
	return &pb.MemberPromoteResponse{Header: m.header(), Members: pbMembers(all)}, nil
}

// Promote makes a learner a voter and returns the resulting members. Only the leader knows
// how much of the log a learner has, so any other member forwards the request to the leader.
func (m *Manager) Promote(ctx context.Context, id base.MemberID) ([]membership.Member, error) {
	token := caller.TokenOf(ctx)
	all, err := m.promoteAsLeader(ctx, id)
	switch {
	case err == nil:
		m.cfg.Metrics.PromoteSucceeded()
		return all, nil
	case !errors.Is(err, errs.ErrNotLeader):
		m.cfg.Metrics.PromoteFailed(err.Error())
		return nil, err
	}
	err = m.cfg.Leader.Ask(ctx, 0, func(ctx context.Context, url string) (final bool, err error) {
		if url == "" { // this member leads now
			all, err = m.promoteAsLeader(ctx, id)
			return !errors.Is(err, errs.ErrNotLeader), err
		}
		all, err = m.cfg.Peers.Promote(ctx, url, id, token)
		return err == nil || isResponse(err) && !errors.Is(err, errs.ErrTimeout), err
	})
	return all, err
}

// promoteAsLeader returns ErrNotLeader when this member does not lead.
func (m *Manager) promoteAsLeader(ctx context.Context, id base.MemberID) ([]membership.Member, error) {
	if err := m.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if err := m.cfg.Leader.CatchUp(ctx); err != nil {
		return nil, err
	}
	if err := m.checkLearner(ctx, id); err != nil {
		return nil, err
	}
	return m.change(
		ctx,
		m.checkPromote,
		raftpb.ConfChangeAddNode,
		id,
		&membership.Change{Member: membership.Member{ID: id}, IsPromote: true},
	)
}

// checkLearner checks that a member is healthy and has nearly all of the leader's log.
func (m *Manager) checkLearner(ctx context.Context, id base.MemberID) error {
	p, ok := m.cfg.Progress(ctx)
	switch {
	case !ok && ctx.Err() != nil:
		return lifecycle.WaitError(ctx)
	case !ok:
		return errs.ErrNotLeader
	}
	learner, known := p.Members[id]
	if !known {
		return errs.ErrMemberNotFound
	}
	if learner.Impaired {
		m.cfg.Logger.Error("rejecting promote learner: learner is not ready",
			zap.String("reason", "the learner reports a problem; see its /readyz"))
		return errs.ErrLearnerNotReady
	}
	if share := float64(learner.Match) / float64(p.Members[m.cfg.ID].Match); share < readyShare {
		m.cfg.Logger.Error("rejecting promote learner: learner is not ready",
			zap.Float64("learner-ready-percent", share), zap.Float64("ready-percent-threshold", readyShare))
		return errs.ErrLearnerNotReady
	}
	return nil
}

// isResponse reports whether err is another member's response rather than a failure to reach it.
func isResponse(err error) bool {
	var rejection *errs.Error
	return errors.As(err, &rejection)
}
