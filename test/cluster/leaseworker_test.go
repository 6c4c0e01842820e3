package cluster

import (
	"context"
	"fmt"
	"time"

	"keelson/internal/testing/consistency"
)

const (
	leasePrefix = "l/"
	// leaseSeconds is short, so that leases expire within a history. It is not below the minimum
	// TTL, which depends on the election timeout.
	leaseSeconds = 2
)

// runLeases grants a lease, attaches two keys, renews it for a while, and then revokes it or lets
// it expire. It repeats that until the context ends.
func (w *worker) runLeases(ctx context.Context) {
	defer func() { w.cli.Close() }()
	for n := 0; ctx.Err() == nil; n++ {
		if w.pinned != nil && w.pinned.isRemoved() {
			w.move()
		}
		grant := consistency.Operation{Kind: consistency.Grant, TTL: leaseSeconds}
		w.do(&grant)
		if grant.Outcome != consistency.OK {
			wait(ctx, 100*time.Millisecond)
			continue
		}
		w.hang(n, grant.Lease)
		for range w.rng.IntN(12) {
			wait(ctx, time.Duration(200+w.rng.IntN(400))*time.Millisecond)
			if ctx.Err() != nil {
				return
			}
			alive := consistency.Operation{Kind: consistency.KeepAlive, Lease: grant.Lease}
			w.do(&alive)
			if alive.Outcome == consistency.Rejected {
				break
			}
		}
		if w.rng.IntN(3) == 0 {
			w.do(&consistency.Operation{Kind: consistency.Revoke, Lease: grant.Lease})
		}
	}
}

const (
	// heldSeconds is the TTL of the leases that holdLeases grants. It is long enough that, if a leader grants
	// only the unused part of a lease, the lease loses more time than the extension after an election adds.
	heldSeconds = 7
	// heldMargin is how long before a lease expires its holder stops relying on it.
	heldMargin = time.Second
)

// holdLeases behaves like the holder of a lock: it renews its lease late, and considers the lease lost
// once its TTL has nearly passed. It always lets the lease expire in the end, so that the checker can
// compare the time of expiry with the last TTL that was granted.
func (w *worker) holdLeases(ctx context.Context) {
	defer func() { w.cli.Close() }()
	for n := 0; ctx.Err() == nil; n++ {
		if w.pinned.isRemoved() {
			w.move()
		}
		grant := consistency.Operation{Kind: consistency.Grant, TTL: heldSeconds}
		w.do(&grant)
		if grant.Outcome != consistency.OK {
			wait(ctx, 100*time.Millisecond)
			continue
		}
		// Every lease has a key of its own, because a later put would detach a shared key from it.
		key := fmt.Sprintf("%s%d/%d", leasePrefix, w.id, n)
		put := consistency.Step{Kind: consistency.Put, Key: key, Value: fmt.Sprintf("c%d-%d", w.id, n), Lease: grant.Lease}
		w.do(&consistency.Operation{Kind: consistency.Put, Then: []consistency.Step{put}})
		granted := grant.Call
		for range 1 + w.rng.IntN(2) {
			wait(ctx, time.Duration(2000+w.rng.IntN(3000))*time.Millisecond)
			age := time.Duration(w.c.now() - granted)
			if ctx.Err() != nil || age > heldSeconds*time.Second-heldMargin {
				break
			}
			renewal := consistency.Operation{Kind: consistency.KeepAlive, Lease: grant.Lease}
			w.do(&renewal)
			if renewal.Outcome == consistency.OK {
				granted = renewal.Call
				// The next election would extend the lease and hide a renewal that was too short.
				w.do(&consistency.Operation{Kind: consistency.TimeToLive, Lease: grant.Lease})
			}
		}
	}
}

// hang attaches two keys to the lease, in one txn or one at a time.
func (w *worker) hang(n int, lease int64) {
	var steps []consistency.Step
	for _, x := range []string{"a", "b"} {
		steps = append(
			steps,
			consistency.Step{
				Kind:  consistency.Put,
				Key:   fmt.Sprintf("%s%d/%s", leasePrefix, w.id, x),
				Value: fmt.Sprintf("c%d-%d%s", w.id, n, x),
				Lease: lease,
			},
		)
	}
	if w.rng.IntN(2) == 0 {
		w.do(&consistency.Operation{Kind: consistency.Txn, Then: steps})
		return
	}
	for _, s := range steps {
		w.do(&consistency.Operation{Kind: consistency.Put, Then: []consistency.Step{s}})
	}
}
