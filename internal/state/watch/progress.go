package watch

import "slices"

// Progress handles a progress request. If all of the stream's watchers are synced and have reached
// their start revision, it queues one message for the stream. Otherwise it queues nothing, and the
// client must ask again. The message reports at least the store's revision at the time of the call, so
// it may have to wait for the matcher; requests that arrive in the meantime share it.
func (s *Stream) Progress() {
	h := s.hub
	h.mu.Lock()
	defer h.unlock()
	if s.closed { // the store may be closed too
		return
	}
	revision, _ := h.present()
	h.skipLocked()
	switch {
	case s.active == 0:
	case revision <= h.matched:
		h.queueProgressLocked(s)
	default:
		if s.askedAt == 0 {
			h.progressAsked = append(h.progressAsked, s)
		}
		s.askedAt = max(s.askedAt, revision)
	}
}

// queueRequestedProgressLocked responds to the progress requests whose revision has been matched.
func (h *Hub) queueRequestedProgressLocked() {
	waiting := h.progressAsked[:0]
	for _, s := range h.progressAsked {
		switch {
		case s.closed:
		case s.askedAt > h.matched:
			waiting = append(waiting, s)
		default:
			s.askedAt = 0
			h.queueProgressLocked(s)
		}
	}
	clear(h.progressAsked[len(waiting):])
	h.progressAsked = waiting
}

// queueProgressLocked queues the stream's progress message if all watchers allow it. All events up to
// h.matched are already queued ahead of the message. Compacted watchers do not count. If too many control
// responses are queued, the message is dropped.
func (h *Hub) queueProgressLocked(s *Stream) {
	if s.active == 0 || s.slow > 0 || !s.reachedStartsLocked() {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.controls < h.cfg.MaxControlResponses {
		s.pushControlLocked(nil, Response{WatchID: noWatchID, HeaderRevision: h.matched})
	}
}

// reachedStartsLocked reports whether all watchers have reached their start revision. Watchers that have
// reached it are removed from s.ahead.
func (s *Stream) reachedStartsLocked() bool {
	for n := len(s.ahead); n > 0; n-- {
		if w := s.ahead[n-1]; w.state != canceled && w.progressAt > s.hub.matched {
			return false
		}
		s.ahead = slices.Delete(s.ahead, n-1, n)
	}
	return true
}
