package leasesvc

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/peerapi"
)

const (
	forwardTask = "forward renewals"

	// batchPatience is how long a batch waits for the response to the previous batch. Renewals that
	// arrive in the meantime share a request, and a lone renewal is sent immediately. The limit keeps a stuck
	// request or a long round trip from delaying all other renewals.
	batchPatience = 20 * time.Millisecond

	// A leader that does not accept batches gets up to singlesPerRound renewals of one stream before
	// the stream gets its responses, in up to singlesAtOnce concurrent requests.
	singlesPerRound = 256
	singlesAtOnce   = 32
	// staleAfter is how long a TTL may have waited behind an expired lease before it is renewed again.
	staleAfter = 250 * time.Millisecond
)

// forwarding is the state of the renewals that this member sends to the leader.
type forwarding struct {
	mu sync.Mutex
	// newest holds the most recent batch for each URL, until that batch is done.
	newest map[string]*batch
	// noBatches is the channel that Leader.Changed returned when the leader last rejected a batch. That channel stays
	// current until the next election, and the leader cannot change its software without an election.
	noBatches <-chan struct{}
}

// batch is one request to the leader, with the renewals of any number of callers.
type batch struct {
	cancel context.CancelFunc
	done   chan struct{}

	// Guarded by forwarding.mu.
	ids     []base.LeaseID
	callers int  // number of callers waiting for the results
	closed  bool // no more renewals may be added

	// Valid once done is closed.
	ttls []int64
	err  error
}

// forward renews up to peerapi.MaxRenewals leases at the leader that has the given URL. It returns the
// results for a possibly empty prefix of ids. If there is an error, the results are nil.
func (m *Manager) forward(ctx context.Context, url string, ids []base.LeaseID) ([]int64, error) {
	f := &m.forwarding
	election := m.cfg.Leader.Changed()
	f.mu.Lock()
	noBatches := f.noBatches == election
	f.mu.Unlock()
	if !noBatches {
		ttls, err := m.forwardInBatch(ctx, url, ids)
		if !errors.Is(err, peerapi.ErrNoBatches) {
			return ttls, err
		}
		f.mu.Lock()
		f.noBatches = election
		f.mu.Unlock()
	}
	if err := m.clearForLeader(ctx, ids); err != nil {
		return nil, err
	}
	return m.forwardSingly(ctx, url, ids[:min(len(ids), singlesPerRound)]), nil
}

// forwardInBatch adds ids to the next batch for url and waits for their results.
func (m *Manager) forwardInBatch(ctx context.Context, url string, ids []base.LeaseID) ([]int64, error) {
	if b := m.loneBatch(url, ids); b != nil {
		m.sendBatch(ctx, url, b, nil)
		return b.ttls, b.err
	}
	b, offset := m.joinBatch(url, ids)
	if b == nil {
		return nil, errs.ErrStopped
	}
	select {
	case <-b.done:
		if b.err != nil {
			return nil, b.err
		}
		return b.ttls[offset : offset+len(ids)], nil
	case <-ctx.Done():
		m.leaveBatch(b)
		return nil, lifecycle.WaitError(ctx)
	}
}

// loneBatch returns a batch of ids alone, or nil if another batch for url is under way. Nobody can join the
// batch, so the caller sends it on its own goroutine and with its own context.
func (m *Manager) loneBatch(url string, ids []base.LeaseID) *batch {
	f := &m.forwarding
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.newest[url] != nil {
		return nil
	}
	b := &batch{cancel: func() {}, done: make(chan struct{}), ids: ids, closed: true}
	f.newest[url] = b
	return b
}

// joinBatch adds ids to a batch that is not sent yet, and returns it with the position of the first
// ID. It returns nil if the member is stopping.
func (m *Manager) joinBatch(url string, ids []base.LeaseID) (b *batch, offset int) {
	f := &m.forwarding
	f.mu.Lock()
	defer f.mu.Unlock()
	b = f.newest[url]
	if b == nil || b.closed || len(b.ids)+len(ids) > peerapi.MaxRenewals {
		ctx, cancel := context.WithCancel(m.cfg.Life.Context())
		previous, next := b, &batch{cancel: cancel, done: make(chan struct{})}
		if !m.cfg.Life.Go(forwardTask, func() { m.sendBatch(ctx, url, next, previous) }) {
			cancel()
			return nil, 0
		}
		b = next
		f.newest[url] = b
	}
	offset = len(b.ids)
	b.ids = append(b.ids, ids...)
	b.callers++
	return b, offset
}

// leaveBatch is called by a caller that gives up. The last caller to leave cancels the request.
func (m *Manager) leaveBatch(b *batch) {
	m.forwarding.mu.Lock()
	defer m.forwarding.mu.Unlock()
	b.callers--
	if b.callers == 0 {
		b.closed = true
		b.cancel()
	}
}

// sendBatch sends b after the response to the previous batch, which may be nil.
func (m *Manager) sendBatch(ctx context.Context, url string, b, previous *batch) {
	defer b.cancel()
	if previous != nil {
		patience := m.cfg.Life.Timer(batchPatience)
		select {
		case <-previous.done:
		case <-patience.C():
		case <-ctx.Done():
		}
		m.cfg.Life.Release(patience)
	}
	f := &m.forwarding
	f.mu.Lock()
	b.closed = true
	f.mu.Unlock()

	b.err = m.cfg.Guard.Do(forwardTask, func() (err error) {
		b.ttls, err = m.cfg.Peers.RenewLeases(ctx, url, b.ids)
		return err
	})

	f.mu.Lock()
	if f.newest[url] == b {
		delete(f.newest, url)
	}
	f.mu.Unlock()
	close(b.done)
}

// clearForLeader clears the checkpoints of leases that an etcd leader is about to renew. Without its
// feature gate that leader would renew them only to the checkpointed TTL, and with the gate it would
// need an entry for each lease.
func (m *Manager) clearForLeader(ctx context.Context, ids []base.LeaseID) error {
	var checkpointed []base.LeaseID
	for _, id := range ids {
		in, _ := m.cfg.Machine.Leases.Lookup(id)
		if in.Remaining > 0 {
			checkpointed = append(checkpointed, id)
		}
	}
	return m.clearCheckpoints(ctx, 0, checkpointed)
}

// forwardSingly renews leases with one request per lease. A renewal that fails is reported as pending, as are the
// later renewals that are not attempted.
func (m *Manager) forwardSingly(ctx context.Context, url string, ids []base.LeaseID) []int64 {
	start := m.cfg.Clock.Now()
	ttls := make([]int64, len(ids))
	for i := range ttls {
		ttls[i] = peerapi.RenewalPending
	}
	var next atomic.Int64
	work := func() {
		for i := next.Add(1) - 1; i < int64(len(ids)); i = next.Add(1) - 1 {
			ttl, err := m.cfg.Peers.RenewLease(ctx, url, ids[i])
			switch {
			case err == nil:
				ttls[i] = ttl
			case errors.Is(err, errs.ErrLeaseNotFound):
				ttls[i] = peerapi.RenewalNotFound
			default:
				next.Store(int64(len(ids)))
			}
		}
	}
	var helpers sync.WaitGroup
	for range min(len(ids), singlesAtOnce) - 1 {
		helpers.Go(func() { m.cfg.Guard.Run(forwardTask, work) })
	}
	m.cfg.Guard.Run(forwardTask, work)
	helpers.Wait()
	if m.cfg.Clock.Now().Sub(start) > staleAfter {
		return withoutStale(ttls)
	}
	return ttls
}

// withoutStale truncates the results at the first TTL that follows a missing lease. etcd responds for an
// expired lease only after revoking it, so such a TTL may be much older than the client would assume.
func withoutStale(ttls []int64) []int64 {
	for i := 1; i < len(ttls); i++ {
		if ttls[i-1] == peerapi.RenewalNotFound && ttls[i] != peerapi.RenewalNotFound {
			return ttls[:i]
		}
	}
	return ttls
}
