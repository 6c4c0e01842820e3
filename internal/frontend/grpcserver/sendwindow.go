package grpcserver

// connSend is the flow control for what a connection sends (RFC 9113, section 5.2). It is
// guarded by conn.mu.
type connSend struct {
	window        int        // the connection's window
	initialWindow int        // the window of a new stream
	queued        int        // bytes in the send queues of streams, and in chunks
	ready         streamList // streams that have data and window
	blocked       streamHeap // streams that have data and no window, the largest window first
}

// windowOf returns the flow-control window of a stream. It may be negative (RFC 9113, section
// 6.9.2). SETTINGS changes the windows of all streams by the same amount, so a stream keeps only
// its difference from the initial window.
func (w *connSend) windowOf(s *stream) int { return w.initialWindow + s.send.windowDelta }

// available returns how much a stream may send now. It may be negative.
func (w *connSend) available(s *stream) int { return min(w.windowOf(s), w.window) }

// consume subtracts n bytes that will be sent.
func (w *connSend) consume(s *stream, n int) {
	s.send.windowDelta -= n
	w.window -= n
	s.progress.bytes += int64(n)
}

// setInitialWindowLocked applies SETTINGS_INITIAL_WINDOW_SIZE. Its cost depends on the number of
// streams that become ready.
func (c *conn) setInitialWindowLocked(window int) {
	o := &c.mu.out
	o.send.initialWindow = window
	for s := o.send.blocked.top(); s != nil && o.send.windowOf(s) > 0; s = o.send.blocked.top() {
		o.send.blocked.remove(s)
		s.markReadyLocked()
	}
}

// markReadyLocked puts a stream that has something to send into the ready list. If the stream has no window,
// it goes into the blocked heap instead.
func (s *stream) markReadyLocked() {
	c := s.conn
	o := &c.mu.out
	switch {
	case s.send.bytes == 0 && s.chunks.wanted == 0 || s.send.list != nil || o.send.blocked.has(s) || s.state.closed:
	case o.send.windowOf(s) > 0:
		o.send.ready.push(s)
	default:
		o.send.blocked.add(s)
	}
}

// streamList holds streams in the order in which they will send. A stream is in at most one list.
type streamList struct{ first, last *stream }

func (t *streamList) push(s *stream) {
	s.send.list, s.send.previous = t, t.last
	if t.last == nil {
		t.first = s
	} else {
		t.last.send.next = s
	}
	t.last = s
}

// leaveList removes a stream from its list.
func (s *stream) leaveList() {
	t := s.send.list
	if t == nil {
		return
	}
	if s.send.previous == nil {
		t.first = s.send.next
	} else {
		s.send.previous.send.next = s.send.next
	}
	if s.send.next == nil {
		t.last = s.send.previous
	} else {
		s.send.next.send.previous = s.send.previous
	}
	s.send.list, s.send.previous, s.send.next = nil, nil, nil
}
