package leasesvc

import (
	"context"
	"errors"
	"slices"
	"time"
	"unsafe"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
)

// forwardPause is the pause before the leader is asked again, after it failed to respond or left a
// renewal pending.
const forwardPause = 50 * time.Millisecond

// These constants estimate the memory for one element of a response while the response is built and encoded.
const (
	listedLeaseBytes = 128
	listedKeyBytes   = 48 // in addition to the key itself
)

// GrantedID returns the ID for a new lease: the requested ID, or a new positive ID if the requested ID is 0.
func (m *Manager) GrantedID(r *wire.LeaseGrantRequest) base.LeaseID {
	id := r.ID
	for id == 0 {
		id = base.LeaseID(m.cfg.NextID() & (1<<63 - 1))
	}
	return id
}

// LeaseTimeToLive returns the remaining TTL of a lease. The TTL is -1 if there is no such lease.
func (m *Manager) LeaseTimeToLive(
	ctx context.Context,
	r *wire.LeaseTimeToLiveRequest,
) (*pb.LeaseTimeToLiveResponse, error) {
	who, err := m.caller(ctx)
	if err == nil && r.Keys {
		err = m.cfg.Machine.MayReadLease(who, r.ID)
	}
	if err == nil && r.Keys {
		// The leader's list may differ from ours, but rarely by much. A follower decodes it and encodes it again.
		keys, bytes := m.cfg.Machine.Leases.KeysSize(r.ID)
		err = caller.Hold(ctx, keys*listedKeyBytes+2*bytes)
	}
	if err != nil {
		return nil, err
	}
	left, err := m.timeToLive(ctx, r.ID, r.Keys)
	if err == nil && r.Keys {
		err = who.CheckUnchanged(m.cfg.Machine.Auth)
	}
	res := &pb.LeaseTimeToLiveResponse{Header: m.cfg.Header(m.cfg.Revision()), ID: int64(r.ID), TTL: -1}
	switch {
	case errors.Is(err, errs.ErrLeaseNotFound):
		return res, nil
	case err != nil:
		return nil, err
	}
	res.TTL, res.GrantedTTL, res.Keys = left.TTL, left.GrantedTTL, left.Keys
	return res, nil
}

// caller returns the user of a request. It rejects anonymous callers if authentication is enabled.
func (m *Manager) caller(ctx context.Context) (auth.Caller, error) {
	who, err := m.cfg.Callers.Of(ctx)
	if err == nil {
		err = who.CheckKnown()
	}
	return who, err
}

// timeToLive asks the leader for the remaining TTL of a lease. It returns ErrLeaseNotFound if there is no such
// lease.
func (m *Manager) timeToLive(ctx context.Context, id base.LeaseID, keys bool) (left peerapi.LeaseTTLReply, err error) {
	err = m.cfg.Leader.Ask(ctx, forwardPause, func(ctx context.Context, url string) (final bool, err error) {
		if url == "" {
			left, err = m.timeToLiveHere(ctx, id, keys)
			return !errors.Is(err, errs.ErrNotPrimaryLessor) && !errors.Is(err, errs.ErrLeaderChanged), err
		}
		left, err = m.cfg.Peers.LeaseTimeToLive(ctx, url, id, keys)
		return err == nil || errors.Is(err, errs.ErrLeaseNotFound), err
	})
	return left, err
}

// timeToLiveHere returns a lease's remaining TTL on the leader. It returns ErrNotPrimaryLessor if this member
// cannot prove its leadership, and ErrLeaderChanged if it is deposed during the call.
func (m *Manager) timeToLiveHere(ctx context.Context, id base.LeaseID, keys bool) (peerapi.LeaseTTLReply, error) {
	res := peerapi.LeaseTTLReply{ID: id}
	if err := m.cfg.Leader.Confirm(ctx); err != nil {
		return res, err
	}
	if err := m.cfg.Leader.CatchUp(ctx); err != nil {
		return res, err
	}
	left, err := m.lessor.Remaining(id)
	if errors.Is(err, errs.ErrLeaseNotFound) {
		if err := m.cfg.Leader.Verify(ctx); err != nil {
			return res, err
		}
		left, err = m.lessor.Remaining(id)
	}
	switch {
	case errors.Is(err, errs.ErrNotPrimaryLessor):
		return res, errs.ErrLeaderChanged
	case err != nil:
		return res, err
	}
	in, ok := m.cfg.Machine.Leases.Lookup(id)
	if !ok {
		return res, errs.ErrLeaseNotFound
	}
	res.TTL, res.GrantedTTL = int64(left/time.Second), in.TTL
	if keys {
		all, _ := m.cfg.Machine.Leases.Keys(id)
		res.Keys = slices.Grow(res.Keys, len(all))
		for _, k := range all {
			res.Keys = append(res.Keys, unsafe.Slice(unsafe.StringData(k), len(k))) // responses only read it
		}
	}
	return res, nil
}

// LeaseTimeToLiveHere serves a request from a member that believes this member to be the leader. It returns
// ErrNotPrimaryLessor if this member cannot prove its leadership.
func (m *Manager) LeaseTimeToLiveHere(ctx context.Context, id base.LeaseID, keys bool) (peerapi.LeaseTTLReply, error) {
	ctx, cancel := m.cfg.Life.WithTimeout(ctx, m.cfg.RequestTimeout)
	defer cancel()
	left, err := m.timeToLiveHere(ctx, id, keys)
	return left, notProven(err)
}

// notProven converts ErrTimeout to ErrNotPrimaryLessor, because a leader that gets no response from the other
// members has most likely been deposed.
func notProven(err error) error {
	if errors.Is(err, errs.ErrTimeout) {
		return errs.ErrNotPrimaryLessor
	}
	return err
}

// LeaseLeases returns the leases that this member knows. The caller must be allowed to read
// the keys of all of them. On the leader they are sorted by remaining TTL, shortest first.
func (m *Manager) LeaseLeases(ctx context.Context) (*pb.LeaseLeasesResponse, error) {
	who, err := m.caller(ctx)
	if err != nil {
		return nil, err
	}
	if err := caller.Hold(ctx, m.cfg.Machine.Leases.Len()*listedLeaseBytes); err != nil {
		return nil, err
	}
	res := &pb.LeaseLeasesResponse{Header: m.cfg.Header(m.cfg.Revision())}
	ids := m.lessor.ByRemaining()
	if ids == nil {
		for _, in := range m.cfg.Machine.Leases.All() {
			ids = append(ids, in.ID)
		}
	}
	for _, id := range ids {
		if err := m.cfg.Machine.MayReadLease(who, id); err != nil {
			return nil, err
		}
		res.Leases = append(res.Leases, &pb.LeaseStatus{ID: int64(id)})
	}
	return res, nil
}
