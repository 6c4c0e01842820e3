package lease

import (
	"cmp"
	"container/heap"
	"slices"
	"sync"
	"time"

	"keelson/internal/base"
	"keelson/internal/clock"
	"keelson/internal/errs"
)

// Times, mostly those of etcd.
const (
	// RevokeRetry is the time until Due returns an expired lease again.
	RevokeRetry = 7 * time.Second
	// spreadPerSecond limits the leases that expire in one second after a change of the leader.
	spreadPerSecond = 750
	spreadFrom      = 1000
	// A lease that is not renewed is checkpointed after half its TTL, but at an interval of
	// minCheckpoint to maxCheckpoint. Clients renew after a third of the TTL, so renewed leases
	// need no checkpoints.
	minCheckpoint = 10 * time.Second
	maxCheckpoint = 5 * time.Minute
)

// Lessor holds the expiry times of leases, between Promote and Demote. Methods may be called from
// any goroutine.
type Lessor struct {
	clock clock.Clock

	mu      sync.Mutex
	primary bool
	items   map[base.LeaseID]*item
	expiry  itemHeap
	check   itemHeap
}

// item is the times of one lease. It is in both heaps.
type item struct {
	id        base.LeaseID
	ttl       int64     // granted, seconds
	remaining int64     // last checkpoint, 0 none
	expires   time.Time // when the lease expires
	due       time.Time // when Due returns it next
	checkAt   time.Time // when its remaining TTL is next checkpointed
	expiryPos int
	checkPos  int
}

// NewLessor returns a Lessor without leases.
func NewLessor(c clock.Clock) *Lessor {
	l := &Lessor{clock: c}
	l.clearLocked()
	return l
}

func (l *Lessor) clearLocked() {
	l.items = make(map[base.LeaseID]*item)
	l.expiry = itemHeap{less: func(a, b *item) bool { return a.due.Before(b.due) }, pos: func(it *item) *int { return &it.expiryPos }}
	l.check = itemHeap{less: func(a, b *item) bool { return a.checkAt.Before(b.checkAt) }, pos: func(it *item) *int { return &it.checkPos }}
}

// Promote starts expiry: this member became leader. Each lease gets its remaining time plus extend
// (one election timeout), because clients could not renew without a leader. So leases never expire
// early. If very many expire together they are spread out.
func (l *Lessor) Promote(all []Info, extend time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clearLocked()
	l.primary = true
	now := l.clock.Now()
	for _, in := range all {
		l.addLocked(in, now.Add(extend+seconds(in.Left())), now)
	}
	if len(all) >= spreadFrom {
		l.spreadLocked(now)
	}
}

// spreadLocked delays expiries so that at most spreadPerSecond are in one second.
func (l *Lessor) spreadLocked(now time.Time) {
	order := slices.Clone(l.expiry.items)
	slices.SortFunc(order, func(a, b *item) int { return a.expires.Compare(b.expires) })
	windowEnd, inWindow := now, 0
	for _, it := range order {
		if !it.expires.Before(windowEnd) {
			windowEnd, inWindow = it.expires.Add(time.Second), 0
		}
		if inWindow++; inWindow > spreadPerSecond {
			windowEnd, inWindow = windowEnd.Add(time.Second), 1
		}
		if start := windowEnd.Add(-time.Second); it.expires.Before(start) {
			it.expires, it.due = start, start
			heap.Fix(&l.expiry, it.expiryPos)
		}
	}
}

// Demote stops expiry: this member does not lead any more.
func (l *Lessor) Demote() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.primary = false
	l.clearLocked()
}

// Granted adds a lease whose grant was applied.
func (l *Lessor) Granted(in Info) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.primary {
		now := l.clock.Now()
		l.addLocked(in, now.Add(seconds(in.TTL)), now)
	}
}

// Revoked removes a lease whose revocation was applied.
func (l *Lessor) Revoked(id base.LeaseID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if it, ok := l.items[id]; ok {
		delete(l.items, id)
		heap.Remove(&l.expiry, it.expiryPos)
		heap.Remove(&l.check, it.checkPos)
	}
}

// Checkpointed records an applied checkpoint, in seconds.
func (l *Lessor) Checkpointed(id base.LeaseID, remaining int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if it, ok := l.items[id]; ok {
		it.remaining = remaining
	}
}

// Renewal is the result of Renew.
type Renewal struct {
	TTL     int64 // granted TTL in seconds
	Expired bool  // expired and being revoked: wait until it is removed
	Clear   bool  // its checkpoint must be cleared through the log first
}

// Renew resets a lease to its full TTL. Errors: ErrNotPrimaryLessor if this member does not lead,
// ErrLeaseNotFound.
func (l *Lessor) Renew(id base.LeaseID) (Renewal, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.primary {
		return Renewal{}, errs.ErrNotPrimaryLessor
	}
	it, ok := l.items[id]
	if !ok {
		return Renewal{}, errs.ErrLeaseNotFound
	}
	now := l.clock.Now()
	if !now.Before(it.expires) {
		return Renewal{TTL: it.ttl, Expired: true}, nil
	}
	r := Renewal{TTL: it.ttl, Clear: it.remaining > 0}
	it.expires = now.Add(seconds(it.ttl))
	it.due = it.expires
	heap.Fix(&l.expiry, it.expiryPos)
	l.scheduleCheckLocked(it, now)
	return r, nil
}

// Remaining returns the remaining time of a lease, negative if it has expired.
func (l *Lessor) Remaining(id base.LeaseID) (time.Duration, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.primary {
		return 0, errs.ErrNotPrimaryLessor
	}
	it, ok := l.items[id]
	if !ok {
		return 0, errs.ErrLeaseNotFound
	}
	return it.expires.Sub(l.clock.Now()), nil
}

// ByRemaining returns all lease IDs by remaining time, nil if this member does not lead.
func (l *Lessor) ByRemaining() []base.LeaseID {
	type remaining struct {
		id   base.LeaseID
		left time.Duration
	}
	l.mu.Lock()
	if !l.primary {
		l.mu.Unlock()
		return nil
	}
	order, now := make([]remaining, len(l.expiry.items)), l.clock.Now()
	for i, it := range l.expiry.items {
		order[i] = remaining{it.id, it.expires.Sub(now)}
	}
	l.mu.Unlock() // renewals and the apply goroutine do not wait for the sort
	slices.SortFunc(order, func(a, b remaining) int { return cmp.Compare(a.left, b.left) })
	ids := make([]base.LeaseID, len(order))
	for i, it := range order {
		ids[i] = it.id
	}
	return ids
}

// Due returns up to limit expired leases. It returns a lease again after RevokeRetry, if it still
// exists.
func (l *Lessor) Due(limit int) []base.LeaseID {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.clock.Now()
	var ids []base.LeaseID
	for len(ids) < limit && l.expiry.Len() > 0 && !now.Before(l.expiry.items[0].due) {
		it := l.expiry.items[0]
		ids = append(ids, it.id)
		it.due = now.Add(RevokeRetry)
		heap.Fix(&l.expiry, 0)
	}
	return ids
}

// Checkpoints returns up to limit leases whose remaining TTL should be replicated now. Afterwards
// Renew reports that the checkpoint must be cleared, because it may be in the log already.
func (l *Lessor) Checkpoints(limit int) []Info {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.clock.Now()
	var out []Info
	for len(out) < limit && l.check.Len() > 0 && !now.Before(l.check.items[0].checkAt) {
		it := l.check.items[0]
		if in, ok := it.leftAt(now); ok {
			it.remaining = in.Remaining
			out = append(out, in)
		}
		l.scheduleCheckLocked(it, now)
	}
	return out
}

// CheckpointAll is Checkpoints for all leases that have used a second or more, for an orderly stop.
func (l *Lessor) CheckpointAll() []Info {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.clock.Now()
	var out []Info
	for _, it := range l.expiry.items {
		if in, ok := it.leftAt(now); ok && in.Remaining < it.ttl && in.Remaining != it.remaining {
			it.remaining = in.Remaining
			out = append(out, in)
		}
	}
	return out
}

// leftAt returns the remaining TTL, rounded up so that a lease never expires early. ok is false if
// it has expired.
func (it *item) leftAt(now time.Time) (Info, bool) {
	left := it.expires.Sub(now)
	if left <= 0 {
		return Info{}, false
	}
	return Info{ID: it.id, TTL: it.ttl, Remaining: int64((left + time.Second - 1) / time.Second)}, true
}

// Next returns when Due or Checkpoints may next return something. ok is false without leases.
func (l *Lessor) Next() (at time.Time, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.primary || l.expiry.Len() == 0 {
		return time.Time{}, false
	}
	at = l.expiry.items[0].due
	if c := l.check.items[0].checkAt; c.Before(at) {
		at = c
	}
	return at, true
}

func (l *Lessor) addLocked(in Info, expires, now time.Time) {
	it := &item{id: in.ID, ttl: in.TTL, remaining: in.Remaining, expires: expires, due: expires}
	it.checkAt = now.Add(it.checkInterval())
	l.items[in.ID] = it
	heap.Push(&l.expiry, it)
	heap.Push(&l.check, it)
}

func (l *Lessor) scheduleCheckLocked(it *item, now time.Time) {
	it.checkAt = now.Add(it.checkInterval())
	heap.Fix(&l.check, it.checkPos)
}

func (it *item) checkInterval() time.Duration {
	return min(max(seconds(it.ttl)/2, minCheckpoint), maxCheckpoint)
}

// seconds converts a TTL; the longest one allowed (285 years) fits a Duration.
func seconds(n int64) time.Duration { return time.Duration(n) * time.Second }

// itemHeap is a container/heap whose items know their positions.
type itemHeap struct {
	items []*item
	less  func(a, b *item) bool
	pos   func(*item) *int
}

func (h *itemHeap) Len() int           { return len(h.items) }
func (h *itemHeap) Less(i, j int) bool { return h.less(h.items[i], h.items[j]) }
func (h *itemHeap) Swap(i, j int) {
	h.items[i], h.items[j] = h.items[j], h.items[i]
	*h.pos(h.items[i]), *h.pos(h.items[j]) = i, j
}
func (h *itemHeap) Push(x any) {
	it := x.(*item)
	*h.pos(it) = len(h.items)
	h.items = append(h.items, it)
}
func (h *itemHeap) Pop() any {
	last := h.items[len(h.items)-1]
	h.items[len(h.items)-1] = nil
	h.items = h.items[:len(h.items)-1]
	return last
}
