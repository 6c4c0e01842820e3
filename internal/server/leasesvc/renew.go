package leasesvc

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/server/caller"
)

// LeaseRenew is LeaseRenewAll for one lease. It returns ErrLeaseNotFound if there is no such lease.
func (m *Manager) LeaseRenew(ctx context.Context, id base.LeaseID) (ttl int64, err error) {
	err = m.LeaseRenewAll(ctx, []base.LeaseID{id}, func(_ base.LeaseID, granted int64) { ttl = granted })
	if err == nil && ttl == peerapi.RenewalNotFound {
		err = errs.ErrLeaseNotFound
	}
	return ttl, err
}

// LeaseRenewAll gives leases their full TTL again. It calls the respond function for each lease in order, with the
// TTL in seconds, or with 0 if there is no such lease. The response for an expired lease waits until
// that lease is revoked. A returned error applies to the first lease that got no response.
func (m *Manager) LeaseRenewAll(ctx context.Context, ids []base.LeaseID, respond func(base.LeaseID, int64)) error {
	for len(ids) > 0 {
		permitted, err := m.permitted(ctx, ids[:min(len(ids), peerapi.MaxRenewals)])
		if err != nil {
			return err
		}
		ttls, err := m.renewAtLeader(ctx, permitted)
		if err != nil {
			return err
		}
		for i, ttl := range ttls {
			respond(ids[i], ttl)
		}
		ids = ids[len(ttls):]
	}
	return nil
}

// permitted returns the longest prefix of ids that the caller may renew, or an error if that prefix is empty.
// As in etcd, the member that has the client's connection checks permissions, not the leader.
func (m *Manager) permitted(ctx context.Context, ids []base.LeaseID) ([]base.LeaseID, error) {
	who, err := m.caller(ctx)
	if err != nil {
		return nil, err
	}
	for i, id := range ids {
		err := m.cfg.Machine.MayWriteLease(who, id)
		if err != nil && i == 0 {
			return nil, err
		}
		if err != nil {
			return ids[:i], nil
		}
	}
	return ids, nil
}

// renewAtLeader returns the results for a non-empty prefix of ids. The prefix ends before the first pending
// renewal. The leases that follow a pending renewal are renewed with each attempt, so they do not expire in
// the meantime, and their TTL is fresh when the client finally gets it.
func (m *Manager) renewAtLeader(ctx context.Context, ids []base.LeaseID) (ttls []int64, err error) {
	unproven := false
	err = m.cfg.Leader.Ask(ctx, forwardPause, func(ctx context.Context, url string) (final bool, err error) {
		if url == "" {
			ttls, err = m.renewHere(ctx, ids, false)
		} else {
			ttls, err = m.forward(ctx, url, ids)
		}
		unproven = url == "" && err != nil
		ttls = decided(ttls)
		return len(ttls) > 0, nil
	})
	if unproven && errors.Is(err, errs.ErrTimeout) {
		err = errs.ErrNotPrimaryLessor // this member believes that it leads, but cannot prove it
	}
	return ttls, err
}

// decided returns the results that precede the first pending renewal.
func decided(ttls []int64) []int64 {
	for i, ttl := range ttls {
		if ttl == peerapi.RenewalPending {
			return ttls[:i]
		}
	}
	return ttls
}

// RenewNow is the non-blocking form of LeaseRenew. If the renewal would have to wait, or c may not renew the
// lease, ok is false and the caller must use LeaseRenew.
func (m *Manager) RenewNow(c caller.Client, id base.LeaseID) (ttl int64, ok bool, err error) {
	if term := m.lessorTerm(); term == 0 || !m.cfg.Leader.Confirmed(term) {
		return 0, false, nil
	}
	who, err := m.cfg.Callers.Now(c)
	if err != nil || who.CheckKnown() != nil || m.cfg.Machine.MayWriteLease(who, id) != nil {
		return 0, false, nil
	}
	verified := m.cfg.Leader.Verified() // first, so that a grant that is applied meanwhile is not missed
	r, err := m.lessor.Renew(id)
	switch {
	case errors.Is(err, errs.ErrLeaseNotFound) && verified:
		return 0, true, err
	case err != nil, r.Expired, r.Clear:
		return 0, false, nil
	}
	m.cfg.Metrics.LeaseRenewed()
	return r.TTL, true, nil
}

// RenewLeasesHere serves a batch of renewals from a member that believes this member to be the leader. It
// returns the same results as peerapi.Client.RenewLeases, or ErrNotPrimaryLessor if this member
// cannot prove its leadership.
func (m *Manager) RenewLeasesHere(ctx context.Context, ids []base.LeaseID) ([]int64, error) {
	ctx, cancel := m.cfg.Life.WithTimeout(ctx, m.cfg.RequestTimeout)
	defer cancel()
	ttls, err := m.renewHere(ctx, ids, true)
	return ttls, notProven(err)
}

// RenewLeaseHere is RenewLeasesHere for etcd members, which send one lease at a time and expect the
// leader to wait while the renewal is pending.
func (m *Manager) RenewLeaseHere(ctx context.Context, id base.LeaseID) (ttl int64, err error) {
	ctx, cancel := m.cfg.Life.WithTimeout(ctx, m.cfg.RequestTimeout)
	defer cancel()
	for {
		ttls, err := m.renewHere(ctx, []base.LeaseID{id}, true)
		switch {
		case err != nil:
			return 0, notProven(err)
		case ttls[0] == peerapi.RenewalNotFound:
			return 0, errs.ErrLeaseNotFound
		case ttls[0] != peerapi.RenewalPending:
			return ttls[0], nil
		}
		if !m.cfg.Life.Sleep(ctx, forwardPause) {
			<-ctx.Done() // when the member stops, ctx ends a moment later
			return 0, notProven(lifecycle.WaitError(ctx))
		}
	}
}

// renewHere renews leases as the leader, and returns a result for each as RenewLeasesHere does.
//
// It renews twice. The first pass keeps the leases alive and finds out what has to be waited for. The
// second pass produces the results, and leaves a renewal pending if the wait for it has failed. That
// way one lease never fails the others.
func (m *Manager) renewHere(ctx context.Context, ids []base.LeaseID, forwarded bool) ([]int64, error) {
	term, err := m.confirmLessor(ctx)
	if err != nil {
		return nil, err
	}
	var checkpointed []base.LeaseID
	missing := false
	for _, id := range ids {
		r, err := m.lessor.Renew(id)
		missing = missing || err != nil
		if r.Clear {
			checkpointed = append(checkpointed, id)
		}
	}
	if err := m.clearCheckpoints(ctx, term, checkpointed); err != nil {
		m.cfg.Logger.Debug("failed to clear the checkpoints of renewed leases", zap.Error(err))
	}
	verified := false
	switch {
	case missing:
		// The grant may not be applied here yet, or a newer leader may have committed it.
		verified = m.cfg.Leader.Verify(ctx) == nil
	case forwarded:
		// The other member may already have acknowledged a revocation that is not applied here. Leases
		// must not be lost to a slow apply, so we go on after a timeout.
		_ = m.cfg.Leader.CatchUp(ctx)
	}
	ttls := make([]int64, len(ids))
	for i, id := range ids {
		r, err := m.lessor.Renew(id)
		switch {
		case errors.Is(err, errs.ErrNotPrimaryLessor):
			return nil, err
		case err != nil && verified:
			ttls[i] = peerapi.RenewalNotFound
		case err != nil, r.Expired, r.Clear:
			ttls[i] = peerapi.RenewalPending
		default:
			ttls[i] = r.TTL
			m.cfg.Metrics.LeaseRenewed()
		}
	}
	return ttls, nil
}

// confirmLessor waits until this member may renew leases, and returns its term. It returns
// ErrNotPrimaryLessor if this member does not lead.
func (m *Manager) confirmLessor(ctx context.Context) (base.Term, error) {
	if err := m.cfg.Leader.Confirm(ctx); err != nil {
		return 0, err
	}
	if m.lessorTerm() == 0 {
		// A confirmed leader has committed the first entry of its term. Applying it starts the lessor.
		if err := m.cfg.Leader.CatchUp(ctx); err != nil {
			return 0, err
		}
	}
	term := m.lessorTerm()
	if term == 0 {
		return 0, errs.ErrNotPrimaryLessor
	}
	return term, nil
}
