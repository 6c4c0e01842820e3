package leases

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/errs"
	"keelson/internal/lease"
	"keelson/internal/wire"
)

// Pace of expiry, etcd's: every half second at most 500 leases, 16 at a time.
const (
	expiryInterval    = 500 * time.Millisecond
	revokesPerRound   = 500
	revokesAtOnce     = 16
	checkpointsAtOnce = 1000 // in one entry
	// saveTimeout is that of Save in a cluster of several members.
	saveTimeout = time.Second
)

// Run revokes expired leases and checkpoints remaining TTLs while this member leads. It
// returns when the member stops.
func (m *Manager) Run() {
	t := m.Clock.NewTicker(expiryInterval)
	defer t.Stop()
	slots := make(chan struct{}, revokesAtOnce)
	for {
		// A process may have been stopped for a while, and another leader elected. What
		// follows is proposed for this term only, so it cannot end leases that were
		// renewed there.
		if term := m.Leader.Term(); term != 0 {
			m.revokeExpired(term, slots)
			m.checkpoint(m.Life.Context(), term, func() []lease.Info { return m.lessor.Checkpoints(checkpointsAtOnce) })
		}
		select {
		case <-m.Life.Done():
			return
		case <-t.C():
		case <-m.Leader.Changed():
		}
	}
}

// revokeExpired proposes to revoke the leases that have expired. Each revocation holds one
// of the slots.
func (m *Manager) revokeExpired(term base.Term, slots chan struct{}) {
	for _, id := range m.lessor.Due(revokesPerRound) {
		select {
		case slots <- struct{}{}:
		case <-m.Life.Done():
			return
		}
		m.Metrics.LeaseExpired()
		m.Life.Go("revoke lease", func() {
			defer func() { <-slots }()
			_, err := m.Member.ProposeAsLeader(m.Life.Context(), term, wire.KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: int64(id)})
			if err != nil && m.Leader.Term() == term && !errors.Is(err, errs.ErrLeaseNotFound) && !errors.Is(err, errs.ErrStopped) {
				m.Logger.Warn("failed to revoke an expired lease; it is tried again", zap.Stringer("lease", id), zap.Error(err))
			}
		})
	}
}

// checkpoint puts the remaining TTLs that collect returns into the log. No checkpoint is
// cleared meanwhile.
func (m *Manager) checkpoint(ctx context.Context, term base.Term, collect func() []lease.Info) {
	select {
	case m.checkpointing <- struct{}{}:
	case <-ctx.Done():
		return
	}
	defer func() { <-m.checkpointing }()
	ls := collect()
	for len(ls) > 0 {
		n := min(len(ls), checkpointsAtOnce)
		req := &pb.LeaseCheckpointRequest{}
		for _, in := range ls[:n] {
			req.Checkpoints = append(req.Checkpoints, &pb.LeaseCheckpoint{ID: int64(in.ID), Remaining_TTL: in.Remaining})
		}
		if _, err := m.Member.ProposeAsLeader(ctx, term, wire.KindLeaseCheckpoint, req); err != nil {
			if m.Leader.Term() == term {
				m.Logger.Warn("failed to replicate remaining lease TTLs; a restart now would prolong them", zap.Error(err))
			}
			return
		}
		ls = ls[n:]
	}
}

// Save checkpoints the remaining TTLs of all leases if this member leads: before a stop. It
// waits for the request timeout at most, and less long for other members.
func (m *Manager) Save() {
	term := m.Leader.Term()
	if term == 0 {
		return
	}
	timeout := m.RequestTimeout
	if len(m.Machine.Members.Voters()) > 1 {
		timeout = saveTimeout
	}
	ctx, cancel := m.Life.WithTimeout(m.Life.Context(), timeout)
	defer cancel()
	m.checkpoint(ctx, term, m.lessor.CheckpointAll)
}
