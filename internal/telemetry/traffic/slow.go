package traffic

import (
	"iter"
	"sync"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
)

// SlowCall is a slow request.
type SlowCall struct {
	Request                     string // without values, and safe to print
	RequestBytes, ResponseBytes int
	Keys                        int64 // keys returned or changed, or the number of operations in a transaction
	Writes                      bool  // whether the request goes through the raft log

	Arrived   time.Time
	Agreed    time.Time // when the wait for raft ended; equal to Arrived if the request did not wait
	Responded time.Time // when the response was ready
	Sent      time.Time // later than Responded only if the response is generated while it is being sent
}

// slowLog records slow requests and long syncs. It has its own lock, so that applying and syncing never wait
// for Top.
type slowLog struct {
	mu      sync.Mutex
	calls   ring[*keelsonv1.SlowCall]
	syncs   ring[period] // syncs that took at least longSync
	syncing time.Time    // when the current sync began; zero between syncs
}

type period struct{ from, to time.Time }

// longSync is the shortest sync that can matter to a slow request.
const longSync = 5 * time.Millisecond

// Slow records a slow request. Unlike most methods of Conn, it requires a non-nil receiver.
func (c *Conn) Slow(s SlowCall) {
	c.counts[slowRequests].Add(1)
	call := &keelsonv1.SlowCall{
		UnixMs: s.Arrived.UnixMilli(), Client: c.identity().name, Request: s.Request,
		RequestBytes: int64(s.RequestBytes), ResponseBytes: int64(s.ResponseBytes), Keys: s.Keys,
		TookUs: s.Sent.Sub(s.Arrived).Microseconds(), SendingUs: s.Sent.Sub(s.Responded).Microseconds(),
	}
	log := &c.meter.slow
	log.mu.Lock()
	defer log.mu.Unlock()
	if work := s.Responded.Sub(s.Agreed).Microseconds(); s.Writes {
		call.ApplyingUs, call.SyncingUs = work, log.syncingLocked(period{s.Arrived, s.Agreed}).Microseconds()
	} else {
		call.ReadingUs = work
	}
	call.RaftUs = s.Agreed.Sub(s.Arrived).Microseconds() - call.SyncingUs
	log.calls.add(call)
}

// syncingLocked returns how much of a wait can be attributed to this member's disk. A write waits for at
// most two syncs, the one in progress and its own, so only the two longest count. Adding up all syncs
// would blame any busy disk.
func (l *slowLog) syncingLocked(wait period) time.Duration {
	var longest, second time.Duration
	consider := func(p period) {
		overlap := min(p.to.Sub(wait.from), wait.to.Sub(wait.from)) - max(p.from.Sub(wait.from), 0)
		longest, second = max(longest, overlap), max(second, min(longest, overlap))
	}
	if !l.syncing.IsZero() {
		consider(period{l.syncing, wait.to})
	}
	for p := range l.syncs.newestFirst() {
		if p.to.Before(wait.from) {
			break
		}
		consider(p)
	}
	return longest + second
}

// SyncBegins is called before the raft log is written and synced.
func (m *Meter) SyncBegins() {
	now := m.clock.Now()
	m.slow.mu.Lock()
	defer m.slow.mu.Unlock()
	m.slow.syncing = now
}

// SyncEnds must be called once after each call to SyncBegins, when the sync has finished.
func (m *Meter) SyncEnds() {
	now := m.clock.Now()
	m.slow.mu.Lock()
	defer m.slow.mu.Unlock()
	if now.Sub(m.slow.syncing) >= longSync {
		m.slow.syncs.add(period{m.slow.syncing, now})
	}
	m.slow.syncing = time.Time{}
}

// Slow returns the most recent slow requests, newest first, up to the given limit. The caller must not modify them.
func (m *Meter) Slow(limit int) (all []*keelsonv1.SlowCall) {
	m.slow.mu.Lock()
	defer m.slow.mu.Unlock()
	for call := range m.slow.calls.newestFirst() {
		all = append(all, call)
	}
	return all[:min(len(all), limit)]
}

const ringSize = 256

// ring holds the ringSize most recently added items.
type ring[T any] struct {
	items [ringSize]T
	added int
}

func (r *ring[T]) add(item T) {
	r.items[r.added%ringSize] = item
	r.added++
}

func (r *ring[T]) newestFirst() iter.Seq[T] {
	return func(yield func(T) bool) {
		for age := range min(r.added, ringSize) {
			if !yield(r.items[(r.added-1-age)%ringSize]) {
				return
			}
		}
	}
}
