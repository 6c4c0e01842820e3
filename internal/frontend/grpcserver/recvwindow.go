package grpcserver

import (
	"math/bits"

	"keelson/internal/base/memory"
)

// Three rules decide how much a client may send:
//
//	connection     gets new window at once, so that no stream delays another
//	stream         gets a fixed window, minus the bytes waiting for the handler. The window
//	               is small while the connection is throttled (pressure.go)
//	long message   does not fit into that window. It gets window for its missing bytes
//	               once the memory for all of it is reserved, so it can always be completed

// streamRecv is the flow control for what the client sends on a stream. It is guarded by conn.mu.
type streamRecv struct {
	// window is how many bytes the client may still send. It is negative if SETTINGS has reduced the window and the
	// client had sent more before it knew.
	window     int
	unread     int          // bytes that wait for the handler
	held       int          // memory that requests take until they reach the handler
	charged    int          // the part of held that no long message has paid for
	length     int          // length of the incomplete message, with its prefix
	missing    int          // bytes of that message that have not arrived
	long       *longMessage // nil unless a long message is waiting, arriving, or being served by a Call
	expansion  expansion
	throttled  bool // the handler has a backlog, see Stream.Throttle
	keepWindow bool // the window stays large while the connection is throttled
}

// smallMessageBytes is the size up to which a message never waits for a reservation. A client that obeys a throttled
// window can make the server hold that much anyway.
const smallMessageBytes = 2 * throttledWindowBytes

// longMessage is the memory for a message that does not fit into its stream's window, that expands to more than
// smallMessageBytes, or whose call is too large for the allowance. It is guarded by conn.mu.
type longMessage struct {
	stream      *stream // nil once the memory is released, because a Call may be reused after that
	reservation *memory.Reservation
	bytes       int  // what the reservation holds
	waiting     bool // the reservation waits for more
}

func (m *longMessage) isAdmitted() bool { return m != nil && !m.waiting }

// paidBytes returns how much memory the message has.
func (m *longMessage) paidBytes() int {
	if m == nil {
		return 0
	}
	return m.bytes
}

// updateConnWindow sends WINDOW_UPDATE for the connection.
func (c *conn) updateConnWindow() {
	r, whole := &c.reader, max(initialWindow, c.srv.cfg.Limits.ConnWindowBytes)
	if r.window > whole/2 {
		return
	}
	c.mu.Lock()
	c.mu.out.bytes = appendWindowUpdate(c.mu.out.begin(c.srv), 0, whole-r.window)
	r.window = whole
	c.wakeLocked()
	c.unlockAndNotify()
}

// mayReceiveLocked reports whether flow control allows n more bytes. The client may not have seen the SETTINGS that
// reduced its window yet, so it is held only to the usual window.
func (s *stream) mayReceiveLocked(n int) bool {
	c := s.conn
	return n <= s.recv.window+c.srv.cfg.Limits.StreamWindowBytes-c.mu.throttle.window
}

// consumedLocked frees n bytes that the handler has read.
func (s *stream) consumedLocked(n int) {
	s.recv.unread -= n
	s.setHeldLocked(s.recv.held - min(n, s.recv.held))
	s.updateWindowLocked(s.recv.missing)
}

// updateWindowLocked sends WINDOW_UPDATE for a stream. The window covers what the handler has read,
// or the missing bytes of an incomplete message.
func (s *stream) updateWindowLocked(missing int) {
	c := s.conn
	s.recv.missing = missing
	if s.recv.expansion.paused {
		s.resumeLocked()
		return
	}
	if s.state.remoteClosed || s.state.closed || s.recv.throttled || !s.admitMessageLocked() {
		return
	}
	whole := s.wholeWindowLocked()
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

// wholeWindowLocked returns the window of the stream when nothing waits for its handler.
func (s *stream) wholeWindowLocked() int {
	if s.recv.keepWindow {
		return s.conn.srv.cfg.Limits.StreamWindowBytes
	}
	return s.conn.mu.throttle.window
}

// admitMessageLocked reports whether a stream may get window. For a long message, it first reserves all that
// the message will need.
func (s *stream) admitMessageLocked() bool {
	r := &s.recv
	switch {
	case r.missing == 0:
		return true
	case r.long != nil:
		return r.long.isAdmitted()
	case r.missing <= r.window:
		return false // the window is large enough already
	case r.keepWindow && r.length <= smallMessageBytes:
		return true // a lease renewal that was split between frames must not wait for memory
	}
	return s.reserveLongLocked(messageCost(s, r.length))
}

// messageCost returns the memory for a message of n bytes: its buffer, the handler's copy, and the handler of a call.
func messageCost(s *stream, n int) int {
	cost := bufferBytes(n) + n
	if s.state.pending {
		cost += handlerFixedCost(s)
	}
	return cost
}

// reserveLongLocked reports whether the stream's reservation holds the given number of bytes, after growing it if
// necessary. If not, the request continues once it does. The reservation must not be waiting already.
func (s *stream) reserveLongLocked(bytes int) bool {
	c := s.conn
	if s.recv.long == nil {
		s.recv.long = &longMessage{stream: s, reservation: c.memory.ReserveArrival()}
	}
	m := s.recv.long
	if bytes <= m.bytes {
		return true
	}
	m.waiting = true
	c.mu.throttle.waiting++
	granted := m.reservation.GrowLater(bytes-m.bytes, func() {
		c.mu.Lock()
		defer c.unlockAndNotify()
		if m.stream == nil {
			return
		}
		s.admittedLocked(bytes)
		s.updateWindowLocked(s.recv.missing)
		if s.state.awaitsMemory {
			s.deferLocked()
			c.mu.notify.calls = append(c.mu.notify.calls, c.interruptRead)
		}
	})
	if granted {
		s.admittedLocked(bytes)
	}
	return granted
}

// bufferBytes returns the capacity of a buffer from bufpool.Pool for n bytes.
func bufferBytes(n int) int {
	const largestTier, pageBytes = 1 << 20, 4 << 10
	if n > largestTier {
		return n + pageBytes
	}
	return 1 << bits.Len(uint(n-1))
}

// admittedLocked records that the stream's long message has the given number of bytes.
func (s *stream) admittedLocked(bytes int) {
	s.recv.long.bytes, s.recv.long.waiting = bytes, false
	s.conn.mu.throttle.waiting--
	s.setHeldLocked(s.recv.held)
}

// longArrivedLocked is called when the request of a call is complete.
func (s *stream) longArrivedLocked() {
	if m := s.recv.long; m.isAdmitted() {
		m.reservation.LimitOverdraft()
	} else {
		s.releaseLongLocked() // the client had sent the message before its window shrank
	}
}

// releaseLongLocked releases the memory of a long message that has been handled or was canceled.
func (s *stream) releaseLongLocked() {
	m := s.recv.long
	if m == nil {
		return
	}
	if m.waiting {
		s.conn.mu.throttle.waiting--
	}
	m.stream, s.recv.long = nil, nil
	m.reservation.Close()
}
