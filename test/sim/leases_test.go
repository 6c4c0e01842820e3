package sim

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/testing/consistency"
)

// leasePrefix is the prefix of the keys that are attached to leases.
const leasePrefix = "l/"

// holdLeases grants leases, attaches keys, renews the leases for a while, and then revokes them or
// lets them expire.
func (k *client) holdLeases() {
	for k.load.ctx.Err() == nil {
		k.n++
		lease := int64(k.id+1)<<32 | int64(k.n)
		grant := consistency.Operation{Kind: consistency.Grant, Lease: lease, TTL: 2 + k.rng.Int64N(9)}
		k.do(&grant)
		if grant.Outcome != consistency.OK {
			k.think(true)
			continue
		}
		k.hang(lease)
		for range k.rng.IntN(8) {
			if !passTime(k.load.ctx, time.Duration(k.rng.Int64N(int64(time.Duration(grant.TTL)*time.Second)*2/3))) {
				return
			}
			alive := consistency.Operation{Kind: consistency.KeepAlive, Lease: lease}
			k.do(&alive)
			if alive.Outcome == consistency.Rejected {
				break
			}
		}
		if k.rng.IntN(3) == 0 {
			k.do(&consistency.Operation{Kind: consistency.Revoke, Lease: lease})
		}
	}
}

// hang attaches two keys to a lease, either in one transaction or one at a time.
func (k *client) hang(lease int64) {
	var steps []consistency.Step
	for _, x := range []string{"a", "b"} {
		steps = append(steps, consistency.Step{Kind: consistency.Put, Key: fmt.Sprintf("%s%d/%s", leasePrefix, k.id, x),
			Value: fmt.Sprintf("c%d-%d%s", k.id, k.n, x), Lease: lease})
	}
	if k.rng.IntN(2) == 0 {
		k.do(&consistency.Operation{Kind: consistency.Txn, Then: steps})
		return
	}
	for _, s := range steps {
		k.do(&consistency.Operation{Kind: consistency.Put, Then: []consistency.Step{s}})
	}
}

func (k *client) sendLease(ctx context.Context, l *process, op *consistency.Operation) error {
	switch op.Kind {
	case consistency.Grant:
		var r pb.LeaseGrantResponse
		err := l.carry(ctx, k.as, &pb.LeaseGrantRequest{ID: op.Lease, TTL: op.TTL}, &r)
		if err == nil {
			op.TTL = r.TTL
		}
		return err
	case consistency.KeepAlive:
		ttl, ok, err := l.Server.Leases.RenewNow(k.as, base.LeaseID(op.Lease))
		if !ok {
			ttl, err = l.Server.Leases.LeaseRenew(k.as.context(ctx), base.LeaseID(op.Lease))
		}
		op.TTL = ttl
		return err
	default:
		return l.carry(ctx, k.as, &pb.LeaseRevokeRequest{ID: op.Lease}, &pb.LeaseRevokeResponse{})
	}
}
