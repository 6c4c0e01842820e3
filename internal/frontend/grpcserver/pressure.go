package grpcserver

import (
	"math"
	"time"

	"golang.org/x/net/http2"

	"keelson/internal/base/memory"
)

// A connection whose memory account is under pressure is throttled. The reader keeps reading, and the connection's
// flow-control window stays open, because window updates, pings and lease renewals must get through. Instead:
//
//   - SETTINGS gives new streams a small window, so a larger request arrives only once it is admitted (recvwindow.go)
//   - SETTINGS lets the client open only a few streams beyond those whose handlers have started
//   - calls start a few at a time (startcall.go), and responses are produced in small chunks (chunks.go)
//
// Requests that were on their way are kept. If the account becomes full anyway, the limit on streams stops rising, and
// streams beyond that limit are refused. grpc-go sends a refused call again, but only once, so a client that has seen
// the settings and obeys them must not be refused.
const (
	throttledWindowBytes = 1 << 10
	// A throttled connection may have this many pending streams, depending on its ration. Each is assumed to take
	// pendingBytes.
	minPending, maxPending = 4, 32
	pendingBytes           = 2 << 10
	// throttleInterval is how often a throttled connection checks whether the pressure has eased.
	throttleInterval = instant(100 * time.Millisecond)
	// budgetPerStream sizes the number of streams that clients may open before they hear from the server again.
	// With their headers and a throttled window of data, those streams take about a sixteenth of the budget,
	// which is less than the distance between two thresholds of the policy.
	budgetPerStream = 48 << 10
)

// throttle is what a connection has told its client about memory. It is guarded by conn.mu.
type throttle struct {
	checkAt instant // when to check the pressure again, or 0 if the connection is not throttled
	window  int     // the announced SETTINGS_INITIAL_WINDOW_SIZE
	streams int     // the announced SETTINGS_MAX_CONCURRENT_STREAMS
	grace   int     // how much more may be charged for requests that were on their way when throttling began
	waiting int     // long messages that wait for memory
}

func (t *throttle) isOn() bool { return t.checkAt != 0 }

// ration returns how much a connection may take under pressure for starting calls, and again for pending streams.
// All connections may do so at once, as when commits pause during an election, and that must not cause evictions.
func (s *Server) ration() int {
	return int(min(s.cfg.Memory.Total()/32/max(1, s.connCount.Load()), math.MaxInt32))
}

// pendingLimit returns how many streams a throttled connection may have whose handlers have not started.
func (s *Server) pendingLimit() int { return min(max(s.ration()/pendingBytes, minPending), maxPending) }

// streamHeadroom returns how many additional streams a connection may open if it is not throttled and has the given
// number open. Connections share the headroom, because they may all use it at once. It grows with the open streams,
// so that a busy connection among many idle ones needs few round trips.
func (s *Server) streamHeadroom(open int) int {
	share := s.cfg.Memory.Total() / budgetPerStream / max(1, s.connCount.Load())
	return int(min(max(share, int64(open/4), int64(s.pendingLimit())), int64(s.cfg.Limits.MaxStreams)))
}

// pressureLocked returns the pressure on the connection's account, and throttles the connection if there is any.
func (c *conn) pressureLocked() memory.Pressure {
	p := c.memory.Pressure()
	if p != memory.None {
		c.throttleLocked()
	}
	return p
}

// throttleLocked throttles the connection, unless it is throttled already.
func (c *conn) throttleLocked() {
	t := &c.mu.throttle
	if t.isOn() || c.mu.closed {
		return
	}
	t.checkAt = c.srv.time.now() + throttleInterval
	// The client sees the settings before it gets more window for the connection. Buffers are up to twice as large
	// as their content.
	t.grace = 2 * c.srv.cfg.Limits.ConnWindowBytes
	c.renewAllowanceLocked()
	c.armLocked(t.checkAt)
	c.announceLocked()
}

// checkThrottleLocked runs every throttleInterval while the connection is throttled. The throttle stays on until
// the requests that piled up have started, so that the client does not add another burst to them.
func (c *conn) checkThrottleLocked(now instant) {
	t, calls := &c.mu.throttle, &c.mu.calls
	p := c.memory.Pressure()
	t.checkAt = now + throttleInterval
	if c.mu.closed || p == memory.None && calls.pending < c.srv.pendingLimit() && t.waiting == 0 {
		t.checkAt = 0
	}
	// Calls that are still running may be waiting for one that is deferred, as Lock waits for Unlock. But a connection
	// that must wait although it is within its share has little space left above it, and gets only its ration.
	mayGrow := p == memory.Wait && (calls.running()*callBytes < c.srv.ration() || !c.memory.IsWithinShare(0))
	if p == memory.None || mayGrow || calls.running() == 0 {
		c.renewAllowanceLocked()
	}
	c.announceLocked()
	c.resumeCallsLocked()
}

// renewAllowanceLocked lets the connection start a few more calls, and at least one.
func (c *conn) renewAllowanceLocked() {
	calls := &c.mu.calls
	calls.maxAllowance = min(allowanceBytes, 1+c.srv.ration())
	calls.allowance = calls.maxAllowance
}

// announceLocked sends SETTINGS if the client should have other limits than it has.
func (c *conn) announceLocked() {
	t, limits := &c.mu.throttle, &c.srv.cfg.Limits
	open := len(c.mu.streams.open)
	window, streams := limits.StreamWindowBytes, open+c.srv.streamHeadroom(open)
	if t.isOn() {
		pending := c.srv.pendingLimit()
		window, streams = min(window, throttledWindowBytes), open-c.mu.calls.pending+pending
		// Small increases are left out, because each one wakes all the calls that wait in a grpc-go client.
		if streams > t.streams && (streams < t.streams+pending/2 || !c.mayOpenMoreLocked()) {
			streams = t.streams
		}
	}
	streams = min(streams, limits.MaxStreams)
	if c.mu.closed || window == t.window && streams == t.streams {
		return
	}
	c.mu.out.bytes = appendSettings(c.mu.out.begin(c.srv),
		http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(window)},
		http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: uint32(streams)},
	)
	change := window - t.window
	t.window, t.streams = window, streams
	if change != 0 { // the setting changes the windows of open streams too (RFC 9113, section 6.9.2)
		for _, s := range c.mu.streams.open {
			s.recv.window += change
			s.updateWindowLocked(s.recv.missing)
		}
	}
	c.wakeLocked()
}

// mayOpenMoreLocked reports whether the limit on streams may rise although the connection is throttled. A full account
// gets more streams only if all its calls are parked, because then nothing but a new call can free their memory.
func (c *conn) mayOpenMoreLocked() bool {
	calls := &c.mu.calls
	return calls.parked > 0 && calls.running() == 0 || c.memory.Pressure() != memory.Full
}

// extendStreamLimitLocked raises the announced limit on streams before the client reaches it.
func (c *conn) extendStreamLimitLocked() {
	t := &c.mu.throttle
	if t.isOn() || t.streams >= c.srv.cfg.Limits.MaxStreams {
		return
	}
	open := len(c.mu.streams.open)
	if t.streams-open < c.srv.streamHeadroom(open)/2 {
		c.announceLocked()
	}
}

// mustRefuseLocked reports whether a new stream with the given headers has to be refused. Streams beyond the announced
// limit may have been on their way when the limit was lowered, so they use up the connection's grace first.
func (c *conn) mustRefuseLocked(h *requestHeaders) bool {
	t := &c.mu.throttle
	if c.pressureLocked() != memory.Full || len(c.mu.streams.open) < t.streams {
		return false
	}
	t.grace -= streamBytes + h.listBytes
	return t.grace < 0
}

// holdLocked is like setHeldLocked, for bytes that have just arrived. It resets the stream if the account is full and
// the client has sent more than it could while obeying the settings. It reports whether the stream is still open.
func (s *stream) holdLocked(bytes int) bool {
	c, before := s.conn, s.recv.charged
	s.setHeldLocked(bytes)
	if s.recv.charged <= before {
		return true
	}
	p := c.pressureLocked()
	allowed := smallMessageBytes
	if s.request.paused != nil { // the message and what follows it have a buffer each
		allowed += smallMessageBytes
	}
	if s.recv.keepWindow {
		allowed += min(s.recv.unread+s.request.paused.capacity(), 2*c.srv.cfg.Limits.StreamWindowBytes)
	}
	if p == memory.None || s.recv.charged <= allowed {
		return true
	}
	c.mu.throttle.grace -= s.recv.charged - before
	if p != memory.Full || c.mu.throttle.grace >= 0 {
		return true
	}
	s.resetLocked(retryCode(s), errCanceled)
	return false
}

// retryCode returns the code with which to reset the stream so that the client tries again, if that is safe.
// Clients see REFUSED_STREAM as UNAVAILABLE. After INTERNAL_ERROR, clientv3 opens its streams again.
func retryCode(s *stream) http2.ErrCode {
	if s.state.pending || s.state.readOnly {
		return http2.ErrCodeRefusedStream
	}
	return http2.ErrCodeInternal
}
