package leader

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/membership"
)

// TransferTo transfers the leadership to another voter and waits until that voter leads. It has no
// timeout of its own, and returns ErrTransferTooLong when ctx ends.
func (t *Tracker) TransferTo(ctx context.Context, to base.MemberID) error {
	m, ok := t.cfg.Members.Get(to)
	if !ok || m.IsLearner {
		return errs.ErrBadLeaderTransferee
	}
	start := t.cfg.Clock.Now()
	who := []zap.Field{zap.Stringer("local-member-id", t.cfg.ID),
		zap.Stringer("current-leader-member-id", t.cfg.Replica.State().Leader), zap.Stringer("transferee-member-id", to)}
	t.cfg.Logger.Info("leadership transfer starting", who...)
	t.cfg.Replica.TransferLeader(to)
	for {
		changed := t.Changed()
		if t.cfg.Replica.State().Leader == to {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errs.ErrTransferTooLong
		case <-t.cfg.Life.Done():
			return errs.ErrStopped
		}
	}
	t.cfg.Logger.Info("leadership transfer finished", append(who, zap.Duration("took", t.cfg.Clock.Now().Sub(start)))...)
	return nil
}

// Resign transfers the leadership, if this member has it, to the longest-connected voter. Calling it
// before shutdown saves clients from waiting for an election.
func (t *Tracker) Resign() {
	st := t.cfg.Replica.State()
	local := []zap.Field{zap.Stringer("local-member-id", t.cfg.ID), zap.Stringer("current-leader-member-id", st.Leader)}
	if !st.IsLeader {
		t.cfg.Logger.Info("skipped leadership transfer; local server is not leader", local...)
		return
	}
	vs := t.cfg.Members.Voters()
	if len(vs) < 2 {
		t.cfg.Logger.Info("skipped leadership transfer for single voting member cluster", local...)
		return
	}
	to := t.longestConnected(t.withoutImpaired(vs))
	if to == 0 {
		to = t.longestConnected(vs)
	}
	if to == 0 {
		t.cfg.Logger.Warn("leadership transfer failed", append(local, zap.Error(errs.ErrUnhealthy))...)
		return
	}
	// Raft abandons a transfer after an election timeout. The wait needs a limit because no member
	// takes over when all of them are stopped at once.
	ctx, cancel := t.cfg.Life.WithTimeout(t.cfg.Life.Context(), 2*t.cfg.ElectionTimeout)
	defer cancel()
	if err := t.TransferTo(ctx, to); err != nil {
		t.cfg.Logger.Warn("leadership transfer failed", append(local, zap.Error(err))...)
	}
}

// withoutImpaired returns the voters that have not reported a full or stalled disk. Impaired voters may
// decline the leadership.
func (t *Tracker) withoutImpaired(vs []membership.Member) []membership.Member {
	ctx, cancel := t.cfg.Life.WithTimeout(t.cfg.Life.Context(), t.cfg.ElectionTimeout)
	defer cancel()
	progress, _ := t.cfg.Replica.Progress(ctx)
	return slices.DeleteFunc(slices.Clone(vs), func(v membership.Member) bool { return progress.Members[v.ID].Impaired })
}

// longestConnected returns the voter that is most likely to have the whole log, or 0 if no voter
// is connected.
func (t *Tracker) longestConnected(vs []membership.Member) (id base.MemberID) {
	var oldest time.Time
	for _, v := range vs {
		if since, ok := t.cfg.Peers.ActiveSince(v.ID); ok && v.ID != t.cfg.ID && (id == 0 || since.Before(oldest)) {
			id, oldest = v.ID, since
		}
	}
	return id
}
