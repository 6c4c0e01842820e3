package watch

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

// isFullLocked reports whether w has to wait. Each condition implies that something is queued whose removal
// will end the wait: w's own events for the first and third conditions, and the stream's events for the second.
func (s *Stream) isFullLocked(w *watcher) bool {
	cfg := &s.hub.cfg
	return w.pendingBytes >= cfg.WatcherBytes ||
		s.pendingBytes >= cfg.StreamBytes ||
		w.pendingBytes > 0 && s.hub.isFull()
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
	s.queue.push(queuedResponse{w: w, body: b, header: header, charge: int32(charge)})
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
	s.chargeLocked(ofRequests, r.controlBytes())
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
		s.chargeLocked(ofRequests, -e.control.controlBytes())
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
		s.queue.pop(max(queueKeepSlots, 2*s.population))
		s.taken++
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

// HasSpace reports whether another request may be passed to a stream with a ReadyList. The methods of
// such a stream never wait, so if it returns false the caller must keep the request for later. The hub's
// own messages may exceed the limit by one per watcher.
func (s *Stream) HasSpace() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.controls < s.hub.cfg.MaxControlResponses || s.closed
}

// parkLocked adds w to the watchers that wait for the queue to drain.
func (s *Stream) parkLocked(w *watcher) {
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
	streamLow := s.hub.cfg.StreamBytes / 2
	if len(s.parked) == 0 || s.pendingBytes > streamLow {
		return out
	}
	if pendingBefore <= streamLow {
		if w.parkedSlot >= 0 && s.hasCapacityLocked(w) {
			s.unparkLocked(w)
			out = append(out, w)
		}
		return out
	}
	// The stream has just dropped to half of its limit, so check all parked watchers.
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
	return w.pendingBytes <= s.hub.cfg.WatcherBytes/2
}
