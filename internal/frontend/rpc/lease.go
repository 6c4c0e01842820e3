package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
)

// leaseService implements etcdserverpb.Lease, except for LeaseKeepAlive, which is in keepalive.go.
type leaseService struct {
	lists *lists
	lease Lease
	async Async
	quota Quota
}

func (s *leaseService) grant(x *call, m *scratch) {
	r := &m.grant
	if !x.admit(r) {
		return
	}
	if !s.quota.HasSpace(state.LeaseCost) {
		x.block()
		return
	}
	x.accepted(s.async.LeaseGrantAsync(r, x))
}

func (s *leaseService) grantBlocking(
	ctx context.Context,
	r *wire.LeaseGrantRequest,
) (*wire.Frame, caller.RangeSource, error) {
	resp, err := s.grantTo(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	return wire.NewLeaseGrantResponse(headerOf(resp.Header), base.LeaseID(resp.ID), resp.TTL), nil, nil
}

// grantTo grants a lease on behalf of the user in ctx.
func (s *leaseService) grantTo(ctx context.Context, r *wire.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if err := s.quota.CheckQuota(ctx, state.LeaseCost); err != nil {
		return nil, err
	}
	return s.lease.LeaseGrant(ctx, r)
}

func (s *leaseService) revoke(x *call, m *scratch) {
	r := &m.revoke
	if !x.admit(r) {
		return
	}
	x.accepted(s.async.LeaseRevokeAsync(r, x))
}

func (s *leaseService) revokeBlocking(
	ctx context.Context,
	r *wire.LeaseRevokeRequest,
) (*wire.Frame, caller.RangeSource, error) {
	resp, err := s.lease.LeaseRevoke(ctx, r)
	if err != nil {
		return nil, nil, err
	}
	return wire.NewHeaderResponse(headerOf(resp.Header)), nil, nil
}

func (s *leaseService) list(ctx context.Context, _ *wire.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return s.lease.LeaseLeases(ctx)
}

func (s *leaseService) timeToLive(
	ctx context.Context,
	r *wire.LeaseTimeToLiveRequest,
) (*pb.LeaseTimeToLiveResponse, error) {
	if r.Keys {
		return listing(s.lists, s.lease.LeaseTimeToLive)(ctx, r)
	}
	return s.lease.LeaseTimeToLive(ctx, r)
}
