package leasesvc

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/consensus/replica"
)

// remote is the leader as a follower sees it. The TTL of each lease is its ID.
type remote struct {
	Peers
	batches chan remoteBatch // nil if the leader is etcd
	revoked chan struct{}    // etcd responds for lease 0 when this is closed

	rejected, singles atomic.Int64
}

// remoteBatch is a request that waits for its results.
type remoteBatch struct {
	ctx     context.Context
	ids     []base.LeaseID
	results chan []int64
}

func (r *remote) RenewLeases(ctx context.Context, _ string, ids []base.LeaseID) ([]int64, error) {
	if r.batches == nil {
		r.rejected.Add(1)
		return nil, peerapi.ErrNoBatches
	}
	b := remoteBatch{ctx, ids, make(chan []int64, 1)}
	r.batches <- b
	select {
	case ttls := <-b.results:
		return ttls, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (r *remote) RenewLease(_ context.Context, _ string, id base.LeaseID) (int64, error) {
	r.singles.Add(1)
	if id == 0 {
		<-r.revoked
		return 0, errs.ErrLeaseNotFound
	}
	return int64(id), nil
}

// next returns the only request in flight that the test has not seen yet.
func (r *remote) next(t *testing.T, want ...base.LeaseID) remoteBatch {
	t.Helper()
	synctest.Wait()
	if len(r.batches) != 1 {
		t.Fatalf("got %d new requests, want one for %v", len(r.batches), want)
	}
	b := <-r.batches
	if !slices.Equal(b.ids, want) {
		t.Fatalf("request for leases %v, want %v", b.ids, want)
	}
	return b
}

func ttlsOf(ids []base.LeaseID) []int64 {
	ttls := make([]int64, len(ids))
	for i, id := range ids {
		ttls[i] = int64(id)
	}
	return ttls
}

func newFollower(t *testing.T, leader *remote, n int, options ...func(*Config)) *fake {
	f := newFake(t, n, options...)
	f.cfg.Peers, f.term, f.url = leader, 0, "http://leader"
	f.StateChanged(replica.State{})
	return f
}

// TestForwardInBatches checks that a lone renewal is sent at once, that renewals from other streams share the
// next request, and that an expired lease only delays the responses behind it on its own stream.
func TestForwardInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &remote{batches: make(chan remoteBatch, 10)}
		f := newFollower(t, leader, 0)
		defer f.cfg.Life.Stop()
		lone := f.renew(t.Context(), 1)
		first := leader.next(t, 1)
		a, b := f.renew(t.Context(), 2, 3, 4), f.renew(t.Context(), 5)
		first.results <- []int64{1}
		lone.want(t, "of the first stream", 1)
		leader.next(t, 2, 3, 4, 5).results <- []int64{2, peerapi.RenewalPending, 4, 5}
		b.want(t, "of the stream without an expired lease", 5)
		a.want(t, "before the revocation", 2)
		leader.next(t, 3, 4).results <- []int64{peerapi.RenewalPending, 4}
		f.advance(forwardPause)
		leader.next(t, 3, 4).results <- []int64{peerapi.RenewalNotFound, 4}
		a.want(t, "after the revocation", 2, 0, 4)
	})
}

// TestBatchesAreBounded checks that no request has more than peerapi.MaxRenewals leases.
func TestBatchesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &remote{batches: make(chan remoteBatch, 10)}
		f := newFollower(t, leader, 0)
		defer f.cfg.Life.Stop()
		ids := firstIDs(peerapi.MaxRenewals + 1)
		f.renew(t.Context(), 7)
		f.renew(t.Context(), 8)
		many := f.renew(t.Context(), ids...)
		for _, want := range [][]base.LeaseID{{7}, {8}, ids[:peerapi.MaxRenewals], ids[peerapi.MaxRenewals:]} {
			leader.next(t, want...).results <- ttlsOf(want)
		}
		many.want(t, "in the end", ttlsOf(ids)...)
	})
}

// TestStuckBatch checks that a request without a response does not block later renewals, and that it is
// canceled when its last caller gives up.
func TestStuckBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &remote{batches: make(chan remoteBatch, 10)}
		f := newFollower(t, leader, 0)
		defer f.cfg.Life.Stop()
		ctx, cancel := context.WithCancel(t.Context())
		f.renew(ctx, 1)
		stuck := leader.next(t, 1)
		f.renew(ctx, 2)
		patient := f.renew(t.Context(), 3)
		f.advance(batchPatience)
		shared := leader.next(t, 2, 3)
		cancel()
		synctest.Wait()
		if stuck.ctx.Err() == nil {
			t.Error("a request without callers is still in flight, want it canceled")
		}
		shared.results <- []int64{2, 3}
		patient.want(t, "after the other caller of the batch gave up", 3)
	})
}

// TestForwardToEtcd checks that a leader that rejects batches gets single renewals, and is not offered
// another batch until the next election.
func TestForwardToEtcd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &remote{}
		f := newFollower(t, leader, 0)
		defer f.cfg.Life.Stop()
		ids := firstIDs(3 * singlesPerRound)
		for election := range int64(2) {
			f.changed = make(chan struct{})
			for range 2 {
				f.renew(t.Context(), ids...).want(t, "from etcd", ttlsOf(ids)...)
			}
			if got := leader.rejected.Load(); got != election+1 {
				t.Errorf("batches offered to etcd = %d, want %d", got, election+1)
			}
		}
	})
}

// TestExpiredLeaseAtEtcd checks that a lease queued behind an expired lease is renewed immediately, and again
// before its delayed response is sent.
func TestExpiredLeaseAtEtcd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &remote{revoked: make(chan struct{})}
		f := newFollower(t, leader, 0)
		defer f.cfg.Life.Stop()
		r := f.renew(t.Context(), 0, 5)
		f.advance(time.Second)
		if got := leader.singles.Load(); got != 2 {
			t.Errorf("requests before the revocation = %d, want 2", got)
		}
		close(leader.revoked)
		r.want(t, "after the revocation", 0, 5)
		if got := leader.singles.Load(); got != 3 {
			t.Errorf("requests after the revocation = %d, want 3", got)
		}
	})
}

// TestFollowerClearsForEtcd checks that checkpoints are cleared, in one entry, before an etcd leader is
// asked to renew their leases.
func TestFollowerClearsForEtcd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		leader := &remote{}
		f := newFollower(t, leader, 3, withCheckpoints)
		defer f.cfg.Life.Stop()
		r := f.renew(t.Context(), 1, 2, 3, 4)
		if got := leader.singles.Load(); got != 0 {
			t.Errorf("requests before the checkpoints are cleared = %d, want none", got)
		}
		f.commitCheckpoints(t, 0, 3, 0)
		r.want(t, "in the end", 1, 2, 3, 4)
	})
}
