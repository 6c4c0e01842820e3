package watch

import (
	"sync"
	"sync/atomic"

	"keelson/internal/base"
)

// eventOverheadBytes is the size of an Event without its bytes.
const eventOverheadBytes = 96

// inbox is the queue from the applier to the matcher, limited in bytes. If it is full the oldest
// batches are dropped. The matcher notices the missing revisions, and watchers read them from
// history. The newest batch always stays.
type inbox struct {
	pool *pool // set once

	published atomic.Int64  // revision of the newest batch
	watchers  *atomic.Int64 // number of watchers; while it is 0 batches are skipped

	mu struct {
		sync.Mutex
		filled    sync.Cond // signaled when the batches, compacted or closed field changes
		batches   fifo[sizedBatch]
		bytes     int
		charged   int   // the part of bytes that the pool counts
		compacted int64 // newest compaction not yet taken; 0 if none
		skipped   int64 // newest revision skipped because there were no watchers
		waiting   bool  // the matcher is waiting in take
		closed    bool
	}
}

type sizedBatch struct {
	base.Batch
	bytes int
}

// batchBytes returns how much memory the events of b use.
func batchBytes(b base.Batch) (size int) {
	for i := range b.Events {
		size += eventOverheadBytes + len(b.Events[i].Key) + len(b.Events[i].KV)
	}
	return size
}

// inboxKeepSlots is the largest buffer that the empty queue keeps.
const inboxKeepSlots = 1024

func newInbox(p *pool, watchers *atomic.Int64) *inbox {
	q := &inbox{pool: p, watchers: watchers}
	q.mu.filled.L = &q.mu.Mutex
	return q
}

// put appends b without ever waiting for the matcher. If there are no watchers, it skips b. This is safe
// because a new watcher is counted before it checks which revisions were skipped.
func (q *inbox) put(b base.Batch, limitBytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.closed {
		return
	}
	if q.watchers.Load() == 0 {
		q.mu.skipped = max(q.mu.skipped, b.Revision)
		q.published.Store(max(q.published.Load(), b.Revision))
		return
	}
	size := batchBytes(b)
	q.mu.batches.push(sizedBatch{b, size})
	q.mu.bytes += size
	for q.mu.bytes > limitBytes && q.mu.batches.len() > 1 {
		q.mu.bytes -= q.mu.batches.front().bytes
		q.mu.batches.pop(inboxKeepSlots)
	}
	// A single batch beyond the limit is not charged. It is the applier's memory, and no client could free it.
	q.chargeLocked(min(q.mu.bytes, limitBytes))
	if b.Revision > q.published.Load() {
		q.published.Store(b.Revision)
	}
	q.mu.filled.Signal()
}

// chargeLocked sets how many bytes the pool counts for the inbox. It ignores small changes, so that a matcher
// that keeps up causes no work.
func (q *inbox) chargeLocked(bytes int) {
	bytes -= bytes % poolStep
	if bytes != q.mu.charged {
		q.pool.add(bytes - q.mu.charged)
		q.mu.charged = bytes
	}
}

func (q *inbox) putCompacted(rev int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.compacted = max(q.mu.compacted, rev)
	q.mu.filled.Signal()
}

// take waits for the next batch, a compaction, or both. If there is no batch, b is empty. It returns
// false once the inbox is closed.
func (q *inbox) take() (b base.Batch, compacted int64, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.waiting = true
	for q.isEmptyLocked() {
		q.mu.filled.Wait()
	}
	q.mu.waiting = false
	if q.mu.closed {
		return base.Batch{}, 0, false
	}
	compacted, q.mu.compacted = q.mu.compacted, 0
	if q.mu.batches.len() > 0 {
		front := q.mu.batches.front()
		b = front.Batch
		q.mu.bytes -= front.bytes
		q.mu.batches.pop(inboxKeepSlots)
		q.chargeLocked(min(q.mu.bytes, q.mu.charged))
	}
	return b, compacted, true
}

// isEmptyLocked reports whether take has nothing to return.
func (q *inbox) isEmptyLocked() bool {
	return q.mu.batches.len() == 0 && q.mu.compacted == 0 && !q.mu.closed
}

// bypass reports whether the matcher has finished all earlier batches. If so, it records rev as published, and
// the caller must match that batch itself.
func (q *inbox) bypass(rev int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.mu.waiting || !q.isEmptyLocked() {
		return false
	}
	q.published.Store(max(q.published.Load(), rev))
	return true
}

func (q *inbox) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.closed = true
	q.mu.batches = fifo[sizedBatch]{}
	q.chargeLocked(0)
	q.mu.filled.Broadcast()
}

func (q *inbox) skipped() int64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.skipped
}

func (q *inbox) queuedBytes() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.bytes
}
