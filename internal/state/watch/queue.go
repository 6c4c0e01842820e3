package watch

import "keelson/internal/base/memory"

// queuedResponse is an element of a stream's queue, holding either events or a control response. It
// holds neither if its events were merged into an earlier response.
type queuedResponse struct {
	w       *watcher  // only set for events and for a single watcher's progress message
	body    *body     // nil for a control response
	control *Response // nil for events
	header  int64     // header revision of events
	charge  int32     // this response's share of Stream.pendingBytes
	next    uint16    // distance to the watcher's next response, or 0 if not linked; see gather.go
}

// responseBytes is the size of a queued response without its events.
const responseBytes = 40

// queueKeepSlots is the buffer size that an empty queue keeps, or two slots per watcher if that is more.
const queueKeepSlots = 4

func (s *Stream) keepSlotsLocked() int { return max(queueKeepSlots, 2*s.population) }

// isFullLocked reports whether w has to wait. Each condition implies that something is queued whose removal
// will end the wait. Both Hub.mu and Stream.mu must be held.
func (s *Stream) isFullLocked(w *watcher) bool {
	l := &s.hub.limits
	switch {
	case w.pendingBytes >= l.watcher, s.pendingBytes >= l.stream:
		return true
	case s.queue.isFull() && !s.mayGrowQueueLocked():
		return true
	}
	// Queued events are only a cache of history, so a client under pressure gets no more than one round ahead.
	return l.short && s.pendingBytes >= roundBytes && s.account.Pressure() != memory.None
}

// mayBeFullLocked returns false if isFullLocked certainly would. Unlike isFullLocked, it is small enough to be inlined.
func (s *Stream) mayBeFullLocked(w *watcher, l *queueLimits) bool {
	return w.pendingBytes >= l.watcher || s.pendingBytes >= l.stream || l.short || s.queue.isFull()
}

// pushEventsLocked queues b for w. The caller must have counted the response with Hub.hold, and must hold
// both Hub.mu and Stream.mu.
func (s *Stream) pushEventsLocked(w *watcher, b *body, header int64) {
	charge := responseBytes
	if b != s.lastPushed {
		charge += b.bytes
		s.lastPushed = b
	}
	s.linkLocked(w)
	grows := s.queue.isFull()
	s.queue.push(queuedResponse{w: w, body: b, header: header, charge: int32(charge)})
	if grows {
		s.chargeQueueLocked()
	}
	s.pendingBytes += charge
	s.pendingEvents += len(b.events)
	w.pendingBytes += responseBytes + b.bytes
	s.readyLocked()
}

// pushControl queues a control response. Hub.mu must be held.
func (s *Stream) pushControl(r Response) {
	s.mu.Lock()
	s.pushControlLocked(nil, r)
	s.mu.Unlock()
}

func (s *Stream) pushControlLocked(w *watcher, r Response) {
	if s.closed {
		return
	}
	s.queue.push(queuedResponse{w: w, control: &r})
	s.controls++
	s.chargeLocked(r.controlBytes())
	s.chargeQueueLocked()
	s.sinceControl = 0
	s.readyLocked()
}

// readyLocked notifies the goroutine that takes responses. It does so only once until that goroutine has found
// the queue empty. Both Hub.mu and Stream.mu must be held.
func (s *Stream) readyLocked() {
	if s.notified {
		return
	}
	s.notified = true
	if s.served != nil {
		s.hub.stageLocked(s)
		return
	}
	select {
	case s.notify <- struct{}{}:
	default:
	}
}

// dropFrontLocked removes the oldest response, along with any empty responses behind it, and updates the
// counts. The caller must call Hub.drop for the response's body.
func (s *Stream) dropFrontLocked() {
	e := s.queue.front()
	if e.control != nil {
		s.controls--
		s.chargeLocked(-e.control.controlBytes())
		if e.w != nil {
			e.w.progressQueued = false
		}
		if s.controls == s.hub.cfg.MaxControlResponses-1 {
			s.notFull.Broadcast()
		}
		e.control = nil
	} else {
		s.emptyLocked(e)
	}
	for s.queue.len() > 0 {
		e = s.queue.front()
		if e.body != nil || e.control != nil {
			break
		}
		s.pendingBytes -= int(e.charge)
		s.queue.pop(s.keepSlotsLocked())
		s.taken++
	}
	if s.queue.len() == 0 && s.queueCharge > 0 {
		s.chargeQueueLocked()
	}
}

// emptyLocked removes the events from e. The charge for e remains for as long as e is in the queue, because
// the responses behind it may share the bytes.
func (s *Stream) emptyLocked(e *queuedResponse) {
	s.pendingEvents -= len(e.body.events)
	e.w.pendingBytes -= responseBytes + e.body.bytes
	if s.lastPushed == e.body {
		s.lastPushed = nil
	}
	e.w, e.body = nil, nil
}

// waitForCapacity blocks while too many control responses are queued. Streams with a ReadyList use
// HasSpace instead.
func (s *Stream) waitForCapacity() {
	if s.served != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.controls >= s.hub.cfg.MaxControlResponses && !s.closed {
		s.notFull.Wait()
	}
}

// fewControls is how many control responses may be queued for a client that is under pressure.
const fewControls = 16

// HasSpace reports whether another request may be passed to a stream with a ReadyList. The methods of
// such a stream never wait, so if it returns false the caller must keep the request until responses have been taken.
// The hub's own messages may exceed the limit by one per watcher.
func (s *Stream) HasSpace() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.controls >= s.hub.cfg.MaxControlResponses {
		return false
	}
	return s.controls < fewControls || s.account.Pressure() == memory.None
}

// parkLocked adds w to the watchers that wait for the queue to drain.
func (s *Stream) parkLocked(w *watcher) {
	if len(s.parked) == 0 {
		s.recheckAt = s.taken + int64(s.queue.len())
	}
	w.parkedSlot = int32(len(s.parked))
	s.parked = append(s.parked, w)
}

func (s *Stream) unparkLocked(w *watcher) {
	last := len(s.parked) - 1
	moved := s.parked[last]
	s.parked[w.parkedSlot], moved.parkedSlot = moved, w.parkedSlot
	s.parked[last] = nil
	s.parked = s.parked[:last]
	w.parkedSlot = -1
	if last == 0 {
		s.parked = nil
	}
}

func (s *Stream) unpark(w *watcher) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w.parkedSlot >= 0 {
		s.unparkLocked(w)
	}
}

// drainedLocked is called after one of w's responses has been taken. It unparks the watchers that can continue
// and appends them to the given slice. The pendingBefore argument is the stream's previous pendingBytes. Half of
// the limit must be free before a watcher is unparked, so that a catch-up pass is worthwhile.
func (s *Stream) drainedLocked(out []*watcher, w *watcher, pendingBefore int) []*watcher {
	if len(s.parked) == 0 {
		return out
	}
	streamLow := s.hub.streamLimit() / 2
	if s.pendingBytes > streamLow {
		return out
	}
	if pendingBefore <= streamLow {
		if w.parkedSlot >= 0 && s.hasCapacityLocked(w) {
			s.unparkLocked(w)
			out = append(out, w)
		}
		return out
	}
	return s.unparkAllLocked(out) // the stream has just dropped to half of its limit
}

// recheckLocked checks all parked watchers once the responses that were queued ahead of them have been taken. This
// finds the watchers that were parked for lack of memory, and not at one of the limits.
func (s *Stream) recheckLocked(out []*watcher) []*watcher {
	if s.taken < s.recheckAt || s.pendingBytes > s.hub.streamLimit()/2 {
		return out
	}
	s.recheckAt = s.taken + int64(s.queue.len())
	return s.unparkAllLocked(out)
}

// unparkAllLocked unparks the watchers that are well below their own limit, and appends them to the given slice.
func (s *Stream) unparkAllLocked(out []*watcher) []*watcher {
	for i := len(s.parked) - 1; i >= 0; i-- {
		if p := s.parked[i]; s.hasCapacityLocked(p) {
			s.unparkLocked(p)
			out = append(out, p)
		}
	}
	return out
}

// hasCapacityLocked reports whether half of w's own limit is free.
func (s *Stream) hasCapacityLocked(w *watcher) bool {
	return w.pendingBytes <= s.hub.watcherLimit()/2
}
