package grpcserver

// Three rules decide how much a client may send:
//
//	connection    gets new window at once, so that no stream delays another. The
//	              exception is a connection with deferred calls
//	stream        gets a fixed window, minus the bytes waiting for the handler. A
//	              message longer than that gets window for its missing bytes
//	long messages share a fraction of MaxPartialBytes and, across all connections, a
//	              fraction of TotalPartialBytes. Further long messages wait until earlier
//	              ones are complete. Each connection may always send one long message
//
// A connection's incomplete requests are therefore bounded by its streams' windows plus that fraction.
// TotalPartialBytes bounds them across all connections (budget.go).

// Long messages may use 1/longShare of MaxPartialBytes and of TotalPartialBytes.
const longShare = 4

// connRecv tracks the request data that a connection holds. It is guarded by conn.mu.
type connRecv struct {
	buffered int       // bytes of incomplete messages, and of those that wait for a handler
	admitted int       // bytes of long messages that the client may send
	deferred []*stream // long messages that wait for others to be complete
}

// streamRecv is the flow control for what the client sends on a stream. It is guarded by conn.mu.
type streamRecv struct {
	window    int  // bytes that the client may still send
	unread    int  // bytes that wait for the handler
	held      int  // share of connRecv.buffered
	missing   int  // bytes of an incomplete message that have not arrived
	admitted  int  // share of connRecv.admitted
	deferred  bool // the stream is in connRecv.deferred
	throttled bool // the handler has a backlog, see Stream.Throttle
}

// updateConnWindow sends WINDOW_UPDATE for the connection. It holds the update back while calls are
// deferred, so that few additional calls can arrive.
func (c *conn) updateConnWindow() {
	r, whole := &c.reader, max(initialWindow, c.srv.cfg.Limits.ConnWindowBytes)
	if r.window > whole/2 || len(r.deferred) > 0 {
		return
	}
	c.mu.Lock()
	c.mu.out.bytes = appendWindowUpdate(c.mu.out.begin(c.srv), 0, whole-r.window)
	r.window = whole
	c.wakeLocked()
	c.unlockAndNotify()
}

// consumedLocked frees n bytes that the handler has read.
func (c *conn) consumedLocked(s *stream, n int) {
	s.recv.unread -= n
	c.setHeldLocked(s, s.recv.held-min(n, s.recv.held))
	c.updateWindowLocked(s, s.recv.missing)
	c.resumeMessagesLocked()
}

// updateWindowLocked sends WINDOW_UPDATE for a stream. The window covers what the handler has read,
// or the missing bytes of an incomplete message.
func (c *conn) updateWindowLocked(s *stream, missing int) {
	s.recv.missing = missing
	if s.state.remoteClosed || s.state.closed || s.recv.throttled || !c.admitMessageLocked(s) {
		return
	}
	whole := c.srv.cfg.Limits.StreamWindowBytes
	want := whole - s.recv.unread
	if s.recv.unread == 0 {
		want = max(want, missing)
	}
	more := want - s.recv.window
	if more >= whole/4 || more > 0 && s.recv.unread == 0 && missing > s.recv.window {
		s.recv.window += more
		c.mu.out.bytes = appendWindowUpdate(c.mu.out.begin(c.srv), s.id, more)
		c.wakeLocked()
	}
}

// admitMessageLocked reports whether a stream may get window. A long message must fit into the budget for
// admitted messages; otherwise it is deferred until resumeMessagesLocked.
func (c *conn) admitMessageLocked(s *stream) bool {
	switch {
	case s.recv.missing == 0:
		c.releaseAdmittedLocked(s)
		return true
	case s.recv.admitted > 0:
		return true
	case s.recv.missing <= s.recv.window:
		return false // the window is large enough already
	case c.mayAdmitLocked(s.recv.missing):
		s.recv.admitted = s.recv.missing
		c.mu.recv.admitted += s.recv.admitted
		c.srv.budget.admitted.Add(int64(s.recv.admitted))
		return true
	case !s.recv.deferred:
		s.recv.deferred = true
		c.mu.recv.deferred = append(c.mu.recv.deferred, s)
	}
	return false
}

// mayAdmitLocked reports whether the client may send n more bytes of long messages. If not, another
// message of this connection is on its way, so a connection never has to wait for other clients.
func (c *conn) mayAdmitLocked(n int) bool {
	l, own := &c.srv.cfg.Limits, c.mu.recv.admitted
	if own == 0 {
		return true
	}
	total := int(c.srv.budget.admitted.Load())
	return own+n <= l.MaxPartialBytes/longShare && total+n <= l.TotalPartialBytes/longShare
}

// releaseAdmittedLocked returns the budget of a long message that is complete or was canceled.
func (c *conn) releaseAdmittedLocked(s *stream) {
	if s.recv.admitted == 0 {
		return
	}
	c.srv.budget.admitted.Add(-int64(s.recv.admitted))
	c.mu.recv.admitted -= s.recv.admitted
	s.recv.admitted = 0
}

// requestEndedLocked is called when a request's END_STREAM arrives. From then on, only messages that are
// waiting for the handler count toward the limits.
func (c *conn) requestEndedLocked(s *stream) {
	c.setHeldLocked(s, min(s.recv.held, s.recv.unread))
	c.releaseAdmittedLocked(s)
	c.resumeMessagesLocked()
}

// resumeMessagesLocked admits as many deferred messages as the budget allows.
func (c *conn) resumeMessagesLocked() {
	for len(c.mu.recv.deferred) > 0 {
		s := c.mu.recv.deferred[0]
		if !c.mayAdmitLocked(s.recv.missing) {
			return
		}
		c.mu.recv.deferred[0] = nil
		c.mu.recv.deferred = c.mu.recv.deferred[1:]
		if len(c.mu.recv.deferred) == 0 {
			c.mu.recv.deferred = nil
		}
		s.recv.deferred = false
		c.updateWindowLocked(s, s.recv.missing)
	}
}
