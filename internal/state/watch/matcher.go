package watch

import "keelson/internal/base"

// match is the main loop of the matcher.
func (h *Hub) match() {
	for {
		b, compacted, ok := h.inbox.take()
		if !ok {
			return
		}
		if compacted > 0 {
			h.applyCompaction(compacted)
		}
		h.matchBatch(b)
	}
}

func (h *Hub) matchBatch(b base.Batch) {
	h.mu.Lock()
	h.matchUnlocking(b)
	if h.inbox.queuedBytes() > 0 {
		h.unlock() // the lists' goroutines send while the next batch is matched
		return
	}
	h.unlockAndServe()
}

// matchUnlocking matches a batch. It is called and returns with h.mu held, but releases the lock between rounds.
func (h *Hub) matchUnlocking(b base.Batch) {
	for events := b.Events; len(events) > 0; {
		events = h.matchSomeLocked(events)
		h.queueRequestedProgressLocked()
		if len(events) > 0 {
			h.unlock()
			h.mu.Lock()
		}
	}
	if b.Revision > h.matched {
		h.jumpLocked(b.Revision)
		h.queueRequestedProgressLocked()
	}
}

// matchSomeLocked runs one round and returns the remaining events.
func (h *Hub) matchSomeLocked(events []base.Event) []base.Event {
	r := &h.round
	r.upTo = h.matched
	h.refreshLimitsLocked()
	limit := min(roundBytes, h.limits.watcher/2)
	for revisions := 0; len(events) > 0; revisions++ {
		main := events[0].Rev.Main
		n := 1
		for n < len(events) && events[n].Rev.Main == main {
			n++
		}
		if main > r.upTo+1 {
			// Some revisions are missing, so the synced watchers must read them from history.
			if r.upTo > h.matched {
				break // first queue the events found so far
			}
			h.jumpLocked(main - 1)
			r.upTo = main - 1
		}
		if main > r.upTo { // skip revisions that the initial view already included
			h.findLocked(main, events[:n])
			r.upTo = main
		}
		events = events[n:]
		if r.broken || r.bytes >= limit || r.cost >= roundDeliveries || revisions+1 >= roundRevisions {
			break
		}
	}
	if r.charged > 0 { // the events are charged again as they are queued
		h.buffers.add(-r.charged)
		r.charged = 0
	}
	h.queueFoundLocked()
	h.matched = r.upTo
	r.reset()
	return events
}

// jumpLocked sets h.matched to rev without matching any events. Watchers that need the skipped revisions
// read them from history.
func (h *Hub) jumpLocked(rev int64) {
	for w := h.synced.first; w != nil; {
		following := w.newer
		if next := max(w.next, h.matched+1); next <= rev {
			h.toUnsyncedLocked(w, next)
		}
		w = following
	}
	h.matched = rev
}

// findLocked finds the groups that want the events of one revision.
func (h *Hub) findLocked(main int64, events []base.Event) {
	r := &h.round
	fits := true
	for i := range events {
		ev := &events[i]
		if i > 0 && fits {
			fits = h.chargeRoundLocked()
		}
		r.groups = h.matching.appendMatches(r.groups[:0], ev.Key)
		r.cost += 1 + len(r.groups)
		var shared sharedEvent
		for n, g := range r.groups {
			if n >= wideGroups && r.cost >= wideCost && !g.watchers[0].keys.isSingle() {
				h.shedLocked(r.chainOf(g), main)
				continue
			}
			if !g.interest.wants(ev) {
				continue
			}
			c := r.chainOf(g)
			if c.failedAt != 0 {
				continue
			}
			if !fits {
				r.fail(c, main)
				continue
			}
			e, err := shared.forInterest(g.interest, ev, &r.prevs)
			if err != nil {
				r.fail(c, main)
				continue
			}
			r.append(c, e, main)
		}
		if bytes := shared.bytes(); bytes > 0 {
			r.bytes += bytes
			r.encoded++
		}
	}
}

// chargeRoundLocked charges the events that the round has encoded so far, and reports whether there was memory for
// them. Only a large revision takes a round far beyond roundBytes. With previous values it can have any size.
func (h *Hub) chargeRoundLocked() bool {
	r := &h.round
	more := r.size() - r.charged
	if more < 2*roundBytes {
		return true
	}
	ok := h.buffers.tryAdd(more)
	if ok {
		r.charged += more
	}
	return ok
}

// shedLocked makes the watchers of a group unsynced at the given revision, which the round is matching.
func (h *Hub) shedLocked(c *chain, main int64) {
	if c.failedAt == 0 {
		h.round.fail(c, main)
	}
	if c.first != 0 {
		h.queueChainLocked(c)
	}
	for g := c.group; len(g.watchers) > 0; {
		w := g.watchers[len(g.watchers)-1]
		h.toUnsyncedLocked(w, max(w.next, main))
	}
	*c = chain{group: c.group}
}

// queueFoundLocked queues the events that the round found.
func (h *Hub) queueFoundLocked() {
	r := &h.round
	for i := range r.touched {
		c := &r.touched[i]
		if c.first != 0 {
			h.queueChainLocked(c)
		}
		if c.failedAt != 0 {
			h.failChainLocked(c)
		}
	}
}

// queueChainLocked queues a group's response for each of its watchers, and parks the watchers whose
// queue is full. Consecutive watchers of one stream are handled under one lock acquisition.
func (h *Hub) queueChainLocked(c *chain) {
	r := &h.round
	b := r.bodyOf(c)
	first, header := r.links[c.first-1].main, r.links[c.last-1].main
	watchers := c.group.watchers
	held := h.hold(b, watchers...)
	if !held {
		h.leaveToHistoryLocked(c.group, first, header)
		return
	}
	queued := 0
	var s *Stream
	for _, w := range watchers {
		if w.stream != s {
			if s != nil {
				s.mu.Unlock()
			}
			s = w.stream
			s.mu.Lock()
		}
		switch {
		case w.next > first:
			r.late = append(r.late, w)
		case s.mayBeFullLocked(w, &h.limits) && s.isFullLocked(w):
			s.parkLocked(w)
			r.full = append(r.full, w)
		default:
			s.pushEventsLocked(w, b, header)
			queued++
		}
	}
	s.mu.Unlock()
	h.drop(b, int32(len(watchers)-queued))
	h.queuedEvents.Add(uint64(queued * len(b.events)))
	for _, w := range r.full {
		h.toPausedLocked(w, first)
	}
	for _, w := range r.late {
		h.queueLateLocked(w, c.first, header)
	}
	clear(r.full)
	clear(r.late)
	r.full, r.late = r.full[:0], r.late[:0]
}

// leaveToHistoryLocked unsyncs the watchers of a group that want events of the given revisions, for which there is
// no memory.
func (h *Hub) leaveToHistoryLocked(g *group, first, last int64) {
	for i := len(g.watchers) - 1; i >= 0; i-- { // backwards, because watchers are removed
		if w := g.watchers[i]; w.next <= last {
			h.toUnsyncedLocked(w, max(w.next, first))
		}
	}
}

// queueLateLocked queues the part of a group's response that starts at w.next. It is used for a watcher that
// starts at a future revision, or that has moved ahead of the matcher by reading history.
func (h *Hub) queueLateLocked(w *watcher, first int32, header int64) {
	first = h.round.rest(first, w.next)
	if first == 0 {
		return
	}
	s := w.stream
	s.mu.Lock()
	if s.isFullLocked(w) {
		s.parkLocked(w)
		s.mu.Unlock()
		h.toPausedLocked(w, h.round.links[first-1].main)
		return
	}
	s.mu.Unlock()
	b := h.round.bodyFrom(first)
	held := h.hold(b, w)
	if !held {
		h.toUnsyncedLocked(w, h.round.links[first-1].main)
		return
	}
	s.mu.Lock()
	s.pushEventsLocked(w, b, header)
	s.mu.Unlock()
	h.queuedEvents.Add(uint64(len(b.events)))
}

// failChainLocked unsyncs the watchers of a group that need an event that could not be encoded. A
// catch-up pass then fetches the event's previous value from another member, or cancels the watchers.
// The round contains no events after the failed revision.
func (h *Hub) failChainLocked(c *chain) {
	h.leaveToHistoryLocked(c.group, c.failedAt, c.failedAt)
}

// applyCompaction cancels the watchers that are waiting for history below rev. Watchers in a pass have a view
// that includes that history, and are checked after the pass.
func (h *Hub) applyCompaction(rev int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.compacted = max(h.compacted, rev)
	for _, list := range []*watcherList{&h.unsynced, &h.paused, &h.starved} {
		for w := list.first; w != nil; {
			following := w.newer
			if w.next < h.compacted {
				h.cancelCompactedLocked(w, h.compacted)
			}
			w = following
		}
	}
	h.notifyReadyLocked()
}

// cancelCompactedLocked cancels a watcher whose next events have been compacted. Its ID stays known until the
// client cancels it, because clients send a cancel request and wait for the response. A create request may
// reuse the ID.
func (h *Hub) cancelCompactedLocked(w *watcher, compacted int64) {
	h.toCanceledLocked(w)
	w.stream.pushControl(Response{WatchID: w.id, Canceled: true, CompactRevision: compacted})
}

// failLocked cancels w because its next event cannot be read. The response header holds the revision up to
// which w has received all events.
func (h *Hub) failLocked(w *watcher, err error) {
	h.toCanceledLocked(w)
	w.stream.removeLocked(w.id)
	w.stream.pushControl(Response{WatchID: w.id, Canceled: true, CancelReason: err.Error(), HeaderRevision: w.next - 1})
}
