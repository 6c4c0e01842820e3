package watch

import (
	"time"

	"keelson/internal/base"
)

// Most writes arrive one at a time and have one or two receivers. Matching and sending such an event takes less
// time than waking the matcher and then the goroutine of a ReadyList. Each of the two hand-overs is therefore
// skipped if the receiving goroutine is idle and the work is small:
//
//	applier --Deliver--> matcher --unlockAndServe--> goroutine of the list
//
// Under load, batches have several revisions and the goroutines are busy, so the three stages run in parallel.

const (
	// Deliver matches a revision itself only within these limits, which keep that below 0.1 ms.
	directEvents   = 4
	directBytes    = 32 << 10
	directWatchers = 1024
	// Previous values may be large, or may have to come from the disk. If matching took longer than
	// slowMatch, the next indirectBatches go to the matcher.
	slowMatch       = 500 * time.Microsecond
	indirectBatches = 128

	// serveStreams is the largest number of streams that are served without waking their list's goroutine.
	serveStreams = 4
)

// Deliver is like Publish, but if the batch is one small revision and the hub is idle, Deliver matches it on the
// calling goroutine and may also send the responses. In that case it reads previous values from Config.LocalSource.
// It does not wait for the hub's goroutines or for a client. Calls of Deliver and Publish must not overlap, and
// the caller must not hold a lock that a Source or a serving function takes.
func (h *Hub) Deliver(b base.Batch) {
	if h.indirect > 0 {
		h.indirect--
		h.Publish(b)
		return
	}
	if !h.isLight(b) || !h.mu.TryLock() {
		h.Publish(b)
		return
	}
	if h.closed || !h.inbox.bypass(b.Revision) {
		h.mu.Unlock()
		h.Publish(b)
		return
	}
	start := h.cfg.Clock.Now()
	h.matchUnlocking(b)
	if h.cfg.Clock.Now().Sub(start) > slowMatch {
		h.indirect = indirectBatches
	}
	h.unlockAndServe()
}

// isLight reports whether delivering b is little work. One revision needs only one round. While all watchers
// are synced, no catch-up worker competes for the hub's lock, and taking a response resumes no watcher.
func (h *Hub) isLight(b base.Batch) bool {
	watchers := h.watchers.Load()
	if watchers == 0 || watchers > directWatchers || h.slowWatchers.Load() > 0 {
		return false
	}
	if len(b.Events) == 0 || len(b.Events) > directEvents || b.Events[0].Rev.Main != b.Revision {
		return false
	}
	return batchBytes(b) <= directBytes
}

// NewServingList is like NewReadyList, but the hub may pass a few ready streams to serve instead of waking the
// goroutine that is in Wait. That goroutine stays in Wait until serve returns, so the two can share state without
// a lock. The hub holds no lock during the call. The function must not block, because watchers and writes would
// wait for it.
func NewServingList(serve func(ready []*Stream)) *ReadyList {
	l := NewReadyList()
	l.serve = serve
	return l
}

// unlockAndServe is like unlock. But if only a few streams of one list are ready, it sends their responses itself.
func (h *Hub) unlockAndServe() {
	if len(h.staged) != 1 || len(h.staged[0].staged) > serveStreams || !h.staged[0].borrow() {
		h.unlock()
		return
	}
	l := h.staged[0]
	l.serving, l.staged = l.staged, l.serving[:0]
	h.staged[0] = nil
	h.staged = h.staged[:0]
	h.mu.Unlock()
	l.serve(l.serving)
	clear(l.serving)
	l.giveBack()
}

// borrow reserves the right to call l.serve. It fails unless the list's goroutine is idle.
func (l *ReadyList) borrow() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.serve == nil || !l.waiting || l.lent || len(l.streams) > 0 || l.closed {
		return false
	}
	l.lent = true
	return true
}

// giveBack ends a successful borrow, and wakes the list's goroutine if streams became ready in the meantime.
func (l *ReadyList) giveBack() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lent = false
	if len(l.streams) > 0 {
		l.filled.Signal()
	}
}
