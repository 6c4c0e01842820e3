package leasesvc

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/state/lease"
)

// checkpointsAtOnce is the maximum number of checkpoints in one entry, which keeps the entry below 10 KB.
const checkpointsAtOnce = 500

// usesCheckpoints reports whether the leader writes lease checkpoints and acts on them. Besides the
// feature gate, that needs all members to run Keelson. An etcd member without the gate applies
// checkpoints but never clears them, so as the leader it would renew a lease to the checkpointed
// TTL while it reports the full one. We cannot see the gates of an etcd member.
func (m *Manager) usesCheckpoints() bool {
	if !m.cfg.Checkpoints {
		return false
	}
	for _, member := range m.cfg.Machine.Members.All() {
		if !m.cfg.IsKeelson(member.ID) {
			return false
		}
	}
	return true
}

// maintainCheckpoints writes the checkpoints that are due. If checkpoints are not in use, it clears
// those that earlier leaders have left behind instead.
func (m *Manager) maintainCheckpoints(term base.Term) {
	var err error
	if m.usesCheckpoints() {
		err = m.writeCheckpoints(m.cfg.Life.Context(), term)
	} else {
		err = m.clearCheckpoints(m.cfg.Life.Context(), term, m.lessor.WithCheckpoint())
	}
	if err != nil && m.cfg.Leader.Term() == term && !m.cfg.Life.Stopping() {
		m.cfg.Logger.Warn("failed to update lease checkpoints; retrying later", zap.Error(err))
	}
}

// ClearInherited clears the checkpoints that exist when the member starts with the gate off, no matter which member
// is the leader. Older releases checkpoint every lease when they shut down for an upgrade, and an etcd member
// that takes over would never clear those checkpoints. It returns once they are cleared or the member stops.
func (m *Manager) ClearInherited() {
	if m.cfg.Checkpoints {
		return
	}
	select {
	case <-m.cfg.Ready:
	case <-m.cfg.Life.Done():
		return
	}
	for {
		var ids []base.LeaseID
		for _, in := range m.cfg.Machine.Leases.All() {
			if in.Remaining > 0 {
				ids = append(ids, in.ID)
			}
		}
		err := m.clearCheckpoints(m.cfg.Life.Context(), 0, ids)
		if err == nil || !m.cfg.Life.Sleep(m.cfg.Life.Context(), expiryInterval) {
			return
		}
	}
}

// writeCheckpoints puts the remaining TTLs that are due into the log.
func (m *Manager) writeCheckpoints(ctx context.Context, term base.Term) error {
	for {
		m.checkpointing <- struct{}{} // clearCheckpoints only holds it for a moment
		due := m.lessor.Checkpoints(checkpointsAtOnce)
		err := m.proposeCheckpoints(ctx, term, due)
		<-m.checkpointing
		if err != nil || len(due) < checkpointsAtOnce {
			return err
		}
	}
}

// clearCheckpoints removes the checkpoints of the given leases through the raft log. A follower passes a term of 0.
// The leader must pass its own term, because the next leader may already have acted on the
// checkpoints by the time it would get the proposal.
func (m *Manager) clearCheckpoints(ctx context.Context, term base.Term, ids []base.LeaseID) error {
	if len(ids) == 0 {
		return nil
	}
	// A checkpoint that is being proposed has to reach the log first.
	select {
	case m.checkpointing <- struct{}{}:
		<-m.checkpointing
	case <-ctx.Done():
		return lifecycle.WaitError(ctx)
	}
	cleared := make([]lease.Info, len(ids))
	for i, id := range ids {
		cleared[i].ID = id
	}
	return m.proposeCheckpoints(ctx, term, cleared)
}

func (m *Manager) proposeCheckpoints(ctx context.Context, term base.Term, all []lease.Info) error {
	for chunk := range slices.Chunk(all, checkpointsAtOnce) {
		req := &pb.LeaseCheckpointRequest{}
		for _, in := range chunk {
			req.Checkpoints = append(req.Checkpoints, &pb.LeaseCheckpoint{ID: int64(in.ID), Remaining_TTL: in.Remaining})
		}
		if _, err := m.cfg.Member.ProposeAsLeader(ctx, term, wire.KindLeaseCheckpoint, req); err != nil {
			return err
		}
	}
	return nil
}
