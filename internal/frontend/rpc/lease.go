package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
)

// leaseService implements etcdserverpb.Lease, except for LeaseKeepAlive, which is in keepalive.go.
type leaseService struct {
	lease Lease
	kv    KV
	quota Quota
}

func (s *leaseService) grant(c *caller.Call, r *wire.LeaseGrantRequest) (caller.Response, error) {
	if err := checkQuota(c, s.quota, state.LeaseCost); err != nil {
		return caller.Response{}, err
	}
	return s.kv.LeaseGrant(c, r)
}

func (s *leaseService) list(ctx context.Context, _ *wire.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	return s.lease.LeaseLeases(ctx)
}

func (s *leaseService) timeToLive(
	ctx context.Context,
	r *wire.LeaseTimeToLiveRequest,
) (*pb.LeaseTimeToLiveResponse, error) {
	if r.Keys {
		return listing(s.lease.LeaseTimeToLive)(ctx, r)
	}
	return s.lease.LeaseTimeToLive(ctx, r)
}
