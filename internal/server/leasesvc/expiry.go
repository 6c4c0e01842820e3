package leasesvc

import (
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
)

// Leases expire at etcd's rate: at most 500 every half second, 16 at a time.
const (
	expiryInterval  = 500 * time.Millisecond
	revokesPerRound = 500
	revokesAtOnce   = 16
)

// Run revokes expired leases and maintains lease checkpoints while this member leads. It
// returns when the member stops.
func (m *Manager) Run() {
	t := m.cfg.Clock.NewTicker(expiryInterval)
	defer t.Stop()
	slots := make(chan struct{}, revokesAtOnce)
	for {
		// The process may have been paused while another leader was elected. The proposals below are tied to this
		// term, so they cannot revoke leases that the new leader has renewed.
		if term := m.lessorTerm(); term != 0 {
			m.revokeExpired(term, slots)
			m.maintainCheckpoints(term)
		}
		select {
		case <-m.cfg.Life.Done():
			return
		case <-t.C():
		case <-m.cfg.Leader.Changed():
		}
	}
}

// revokeExpired proposes revoking the leases that have expired. Each revocation holds a slot in the given
// semaphore while it runs.
func (m *Manager) revokeExpired(term base.Term, slots chan struct{}) {
	for _, id := range m.lessor.Due(revokesPerRound) {
		select {
		case slots <- struct{}{}:
		case <-m.cfg.Life.Done():
			return
		}
		m.cfg.Life.Go("revoke lease", func() {
			defer func() { <-slots }()
			// While the revocation waited for its slot, a client may have revoked the lease and granted
			// a new one with the same ID. If entries are applied slowly, expiry has to go on anyway.
			_ = m.cfg.Leader.CatchUp(m.cfg.Life.Context())
			if !m.lessor.Expired(id) {
				return
			}
			m.cfg.Metrics.LeaseExpired()
			_, err := m.cfg.Member.ProposeAsLeader(
				m.cfg.Life.Context(),
				term,
				wire.KindLeaseRevoke,
				&pb.LeaseRevokeRequest{ID: int64(id)},
			)
			if err != nil && m.cfg.Leader.Term() == term && !errors.Is(err, errs.ErrLeaseNotFound) &&
				!errors.Is(err, errs.ErrStopped) {
				m.cfg.Logger.Warn("failed to revoke an expired lease; it is tried again", zap.Stringer("lease", id), zap.Error(err))
			}
		})
	}
}
