package watch

import "keelson/internal/base/memory"

// grant is memory that is reserved for one watcher's next response from history. A watcher asks for it when neither
// the pool nor its own account can pay without waiting. A revision is never split, so the response may be larger than
// the whole budget; the reservation then overdraws the budget when its turn comes.
//
// The watcher is starved while it waits, and holds no memory. It then gets a pass of its own. The response is not
// shared, because another stream could otherwise keep the overdraft at this stream's expense. A stream waits for
// one grant at a time, and its other watchers that need history are paused meanwhile.
type grant struct {
	w           *watcher
	bytes       int
	reservation *memory.Reservation
}

// starveLocked makes w wait until there is memory for a response of the given size.
func (h *Hub) starveLocked(w *watcher, bytes int) {
	s := w.stream
	parked := h.parkIfBlockedLocked(w)
	if parked {
		h.toPausedLocked(w, w.next)
		return
	}
	g := &grant{w: w, bytes: bytes, reservation: s.account.Reserve(memory.Watches)}
	s.grant = g
	granted := g.reservation.GrowLater(bytes, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if s.grant == g {
			h.toUnsyncedLocked(w, w.next)
		}
	})
	if granted {
		h.toUnsyncedLocked(w, w.next)
	} else {
		h.toStarvedLocked(w)
	}
}

// hasGrantLocked reports whether the stream's grant is for w. An unsynced watcher has received the memory.
func (w *watcher) hasGrantLocked() bool { return w.stream.grant != nil && w.stream.grant.w == w }

// endGrantLocked lets the stream's other watchers continue. The caller must close the grant's reservation, or
// leave it to the response.
func (h *Hub) endGrantLocked(s *Stream) {
	s.grant = nil
	s.mu.Lock()
	resumed := s.unparkAllLocked(nil)
	s.mu.Unlock()
	for _, w := range resumed {
		h.toUnsyncedLocked(w, w.next)
	}
}
