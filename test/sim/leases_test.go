package sim

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/testing/witness"
)

// leasePrefix is the prefix of keys with a lease.
const leasePrefix = "l/"

// holdLeases grants leases, attaches keys, renews the leases for a while, and then revokes them or
// lets them expire.
func (k *client) holdLeases() {
	for k.load.ctx.Err() == nil {
		k.n++
		lease := int64(k.id+1)<<32 | int64(k.n)
		grant := witness.Operation{Kind: witness.Grant, Lease: lease, TTL: 2 + k.rng.Int64N(9)}
		k.do(&grant)
		if grant.Outcome != witness.OK {
			k.think(true)
			continue
		}
		k.hang(lease)
		for range k.rng.IntN(8) {
			if !passTime(k.load.ctx, time.Duration(k.rng.Int64N(int64(time.Duration(grant.TTL)*time.Second)*2/3))) {
				return
			}
			alive := witness.Operation{Kind: witness.KeepAlive, Lease: lease}
			k.do(&alive)
			if alive.Outcome == witness.Rejected {
				break
			}
		}
		if k.rng.IntN(3) == 0 {
			k.do(&witness.Operation{Kind: witness.Revoke, Lease: lease})
		}
	}
}

// hang attaches two keys to a lease, in one txn or one at a time.
func (k *client) hang(lease int64) {
	var steps []witness.Step
	for _, x := range []string{"a", "b"} {
		steps = append(steps, witness.Step{Kind: witness.Put, Key: fmt.Sprintf("%s%d/%s", leasePrefix, k.id, x),
			Value: fmt.Sprintf("c%d-%d%s", k.id, k.n, x), Lease: lease})
	}
	if k.rng.IntN(2) == 0 {
		k.do(&witness.Operation{Kind: witness.Txn, Then: steps})
		return
	}
	for _, s := range steps {
		k.do(&witness.Operation{Kind: witness.Put, Then: []witness.Step{s}})
	}
}

func (k *client) sendLease(ctx context.Context, l *life, op *witness.Operation) error {
	switch op.Kind {
	case witness.Grant:
		var r pb.LeaseGrantResponse
		err := l.carry(ctx, k.as, &pb.LeaseGrantRequest{ID: op.Lease, TTL: op.TTL}, &r)
		if err == nil {
			op.TTL = r.TTL
		}
		return err
	case witness.KeepAlive:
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
