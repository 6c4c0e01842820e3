package lease

import (
	"cmp"
	"container/heap"
	"maps"
	"slices"
	"sync"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
)

// Timing parameters, most of which match etcd's.
const (
	// RevokeRetry is how long Due waits before it returns the same expired lease again.
	RevokeRetry = 7 * time.Second
	// spreadPerSecond limits how many leases expire per second after a leader change, provided that
	// there are at least spreadFrom leases.
	spreadPerSecond = 750
	spreadFrom      = 1000
	// CheckpointInterval is how long a lease goes without a renewal before its remaining TTL is
	// checkpointed, and the time between further checkpoints.
	CheckpointInterval = 5 * time.Minute
)

// Lessor holds the expiry times of leases, between Promote and Demote. Methods may be called from
// any goroutine.
type Lessor struct {
	clock       clock.Clock
	checkpoints bool // whether checkpoints are scheduled

	mu      sync.Mutex
	primary bool
	items   map[base.LeaseID]*item
	expiry  itemHeap
	check   itemHeap
	// checkpointed holds the leases whose checkpoint is in the log or is about to be written to it.
	checkpointed map[base.LeaseID]struct{}
}

// item holds the deadlines of one lease.
type item struct {
	id        base.LeaseID
	ttl       int64     // granted TTL in seconds
	expires   time.Time // when the lease expires
	due       time.Time // when Due returns it next
	checkAt   time.Time // when its remaining TTL is next checkpointed; zero if it is not in Lessor.check
	expiryPos int
	checkPos  int
}

// NewLessor returns a Lessor without leases. If the checkpoints argument is false, the Checkpoints method
// never returns any leases.
func NewLessor(c clock.Clock, checkpoints bool) *Lessor {
	l := &Lessor{clock: c, checkpoints: checkpoints}
	l.clearLocked()
	return l
}

func (l *Lessor) clearLocked() {
	l.items = make(map[base.LeaseID]*item)
	l.checkpointed = make(map[base.LeaseID]struct{})
	l.expiry = itemHeap{
		less: func(a, b *item) bool { return a.due.Before(b.due) },
		pos:  func(it *item) *int { return &it.expiryPos },
	}
	l.check = itemHeap{
		less: func(a, b *item) bool { return a.checkAt.Before(b.checkAt) },
		pos:  func(it *item) *int { return &it.checkPos },
	}
}

// Promote starts expiring leases. It is called when this member becomes the leader. Each lease gets its full
// TTL plus the given extension (one election timeout), because clients could not renew leases while there was
// no leader. If a large number of leases would expire at once, their expiry times are spread out.
func (l *Lessor) Promote(all []Info, extend time.Duration) {
	l.promote(all, extend, func(in Info) int64 { return in.TTL })
}

// Resume is like Promote, but a lease that has a checkpoint only gets the TTL recorded in that checkpoint.
func (l *Lessor) Resume(all []Info, extend time.Duration) { l.promote(all, extend, Info.Left) }

func (l *Lessor) promote(all []Info, extend time.Duration, ttl func(Info) int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clearLocked()
	l.primary = true
	now := l.clock.Now()
	for _, in := range all {
		l.addLocked(in, now.Add(extend+seconds(ttl(in))), now)
	}
	if len(all) >= spreadFrom {
		l.spreadLocked(now)
	}
}

// spreadLocked delays expiry times so that at most spreadPerSecond leases expire in one second.
func (l *Lessor) spreadLocked(now time.Time) {
	order := slices.Clone(l.expiry.items)
	slices.SortFunc(order, func(a, b *item) int { return a.expires.Compare(b.expires) })
	windowEnd, inWindow := now, 0
	for _, it := range order {
		if !it.expires.Before(windowEnd) {
			windowEnd, inWindow = it.expires.Add(time.Second), 0
		}
		inWindow++
		if inWindow > spreadPerSecond {
			windowEnd, inWindow = windowEnd.Add(time.Second), 1
		}
		if start := windowEnd.Add(-time.Second); it.expires.Before(start) {
			it.expires, it.due = start, start
			heap.Fix(&l.expiry, it.expiryPos)
		}
	}
}

// Demote stops expiring leases. It is called when this member is no longer the leader.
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
		delete(l.checkpointed, id)
		if !it.checkAt.IsZero() {
			heap.Remove(&l.check, it.checkPos)
		}
	}
}

// Checkpointed records that a checkpoint with the given remaining TTL, in seconds, has been applied. A value
// of 0 clears the checkpoint. The lease's expiry time does not change.
func (l *Lessor) Checkpointed(id base.LeaseID, remaining int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.items[id] != nil && remaining > 0 {
		l.checkpointed[id] = struct{}{}
	} else {
		delete(l.checkpointed, id)
	}
}

// WithCheckpoint returns the leases that have a checkpoint, ordered by ID.
func (l *Lessor) WithCheckpoint() []base.LeaseID {
	l.mu.Lock()
	ids := slices.Collect(maps.Keys(l.checkpointed))
	l.mu.Unlock()
	slices.Sort(ids)
	return ids
}

// Renewal is the result of Renew.
type Renewal struct {
	TTL     int64 // granted TTL in seconds
	Expired bool  // the lease has expired and is being revoked; wait until it is removed
	Clear   bool  // the lease's checkpoint must first be cleared through the log
}

// Renew resets a lease to its full TTL. It returns ErrNotPrimaryLessor if this member is not the
// leader, and ErrLeaseNotFound if the lease does not exist.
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
	_, checkpointed := l.checkpointed[id]
	it.expires = now.Add(seconds(it.ttl))
	it.due = it.expires
	heap.Fix(&l.expiry, it.expiryPos)
	l.scheduleCheckLocked(it, now)
	return Renewal{TTL: it.ttl, Clear: checkpointed}, nil
}

// Remaining returns the remaining time of a lease, which is negative if the lease has expired.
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

// ByRemaining returns all lease IDs sorted by remaining time, or nil if this member is not the leader.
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

// Expired reports whether a lease exists and has expired.
func (l *Lessor) Expired(id base.LeaseID) bool {
	left, err := l.Remaining(id)
	return err == nil && left <= 0
}

// Due returns up to limit expired leases. A lease that still exists after RevokeRetry is returned again.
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
		in, ok := it.leftAt(now)
		if ok && in.Remaining < it.ttl {
			l.checkpointed[it.id] = struct{}{}
			out = append(out, in)
		}
		l.scheduleCheckLocked(it, now)
	}
	return out
}

// leftAt returns the remaining TTL, rounded up so that a lease never expires early. It returns false if
// the lease has expired.
func (it *item) leftAt(now time.Time) (Info, bool) {
	left := it.expires.Sub(now)
	if left <= 0 {
		return Info{}, false
	}
	return Info{ID: it.id, TTL: it.ttl, Remaining: int64((left + time.Second - 1) / time.Second)}, true
}

func (l *Lessor) addLocked(in Info, expires, now time.Time) {
	it := &item{id: in.ID, ttl: in.TTL, expires: expires, due: expires}
	l.items[in.ID] = it
	heap.Push(&l.expiry, it)
	if in.Remaining > 0 {
		l.checkpointed[in.ID] = struct{}{}
	}
	if l.checkpoints && seconds(in.TTL) > CheckpointInterval {
		it.checkAt = now.Add(CheckpointInterval)
		heap.Push(&l.check, it)
	}
}

func (l *Lessor) scheduleCheckLocked(it *item, now time.Time) {
	if !it.checkAt.IsZero() {
		it.checkAt = now.Add(CheckpointInterval)
		heap.Fix(&l.check, it.checkPos)
	}
}

// seconds converts a TTL to a Duration. The longest allowed TTL (285 years) does not overflow.
func seconds(n int64) time.Duration { return time.Duration(n) * time.Second }

// itemHeap implements heap.Interface and stores each item's position in the item.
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
