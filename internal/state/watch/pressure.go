package watch

import "time"

// A revision is never split, so a single response may be arbitrarily large, and each watcher that reads
// history may get a different response. While the responses of all streams exceed Config.TotalBytes:
//
//   - a client gets a response from history only within its own share. Its other watchers are
//     starved: they wait without holding memory
//   - streams whose clients do not read are ended, so that starved watchers can eventually continue

const (
	// Each client may always hold 1/historyShare of Config.TotalBytes, 8 MiB by default.
	historyShare = 32
	// retryInterval is how often all starved watchers are retried. Those at the front of the list are
	// also retried as soon as memory is freed.
	retryInterval = 100 * time.Millisecond
	// stallTime is how long a stream may take to send what it has queued.
	stallTime = time.Minute
	// largeBytes is the minimum size at which a response is marked as Shared.
	largeBytes = 16 << 10
)

func (h *Hub) isFull() bool { return h.queuedBytes.Load() >= h.cfg.TotalBytes }

// admits reports whether w may receive a response of the given size from history.
func (h *Hub) admits(w *watcher, bytes int64) bool {
	return !h.isFull() || w.stream.client.historyBytes.Load()+bytes <= h.cfg.TotalBytes/historyShare
}

// handlePressure retries starved watchers and ends stalled streams. It returns the time until it should run
// again, or 0 if there is no memory pressure. The timekeeper calls it.
func (h *Hub) handlePressure() time.Duration {
	now := h.cfg.Clock.Now()
	var stalled []*Stream
	h.mu.Lock()
	look := passWatchers
	if now.Sub(h.retriedAt) >= retryInterval {
		h.retriedAt, look = now, h.starved.n
	}
	for w := h.starved.first; w != nil && look > 0; look-- {
		following := w.newer
		if h.admits(w, int64(w.needs)) {
			h.toUnsyncedLocked(w, w.next)
		}
		w = following
	}
	full, waiting := h.isFull(), h.starved.n > 0
	if full && now.Sub(h.checkedAt) >= stallTime {
		h.checkedAt = now
		for s := range h.streams {
			if s.checkStalled() {
				stalled = append(stalled, s)
			}
		}
	}
	h.mu.Unlock()
	for _, s := range stalled {
		if s.owner != nil {
			s.owner.Stalled()
		} else {
			s.Close()
		}
	}
	if full || waiting {
		return retryInterval
	}
	return 0
}

// checkStalled reports whether the stream holds events and has still not sent what it had queued at the
// previous check.
func (s *Stream) checkStalled() (stalled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stalled = s.sent < s.queuedAtCheck && (s.pendingBytes > 0 || len(s.sending) > 0)
	s.queuedAtCheck = s.taken + int64(s.queue.len())
	return stalled
}

// sentLocked releases the responses from earlier calls to the take method, which have now been sent.
func (s *Stream) sentLocked() {
	for _, b := range s.sending {
		s.hub.drop(b, 1)
	}
	s.sending, s.sent = nil, s.taken
}
