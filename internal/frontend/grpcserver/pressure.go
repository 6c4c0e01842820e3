package grpcserver

import (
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
// Requests that were on their way are kept. If the account becomes full anyway, new streams are refused.
const (
	throttledWindowBytes = 1 << 10
	throttledStreams     = 128
	// throttleInterval is how often a throttled connection checks whether the pressure has eased.
	throttleInterval = instant(100 * time.Millisecond)
	// budgetPerStream sizes the number of streams that a client may open before it hears from the server again.
	// Those streams then take about a sixth of the budget, which fits between memory.Wait and memory.Full.
	budgetPerStream = 8 << 10
)

// throttle is what a connection has told its client about memory. It is guarded by conn.mu.
type throttle struct {
	checkAt instant // when to check the pressure again, or 0 if the connection is not throttled
	window  int     // the announced SETTINGS_INITIAL_WINDOW_SIZE
	streams int     // the announced SETTINGS_MAX_CONCURRENT_STREAMS
}

func (t *throttle) isOn() bool { return t.checkAt != 0 }

// streamHeadroom returns how many additional streams a connection that is not throttled may open.
func (s *Server) streamHeadroom() int {
	return int(min(max(s.cfg.Memory.Total()/budgetPerStream, throttledStreams), int64(s.cfg.Limits.MaxStreams)))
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
	c.armLocked(t.checkAt)
	c.announceLocked()
}

// checkThrottleLocked runs every throttleInterval while the connection is throttled. The throttle stays on until
// the requests that piled up have started, so that the client does not add another burst to them.
func (c *conn) checkThrottleLocked(now instant) {
	t, calls := &c.mu.throttle, &c.mu.calls
	p := c.memory.Pressure()
	t.checkAt = now + throttleInterval
	if c.mu.closed || p == memory.None && calls.pending < throttledStreams {
		t.checkAt = 0
	}
	// Calls that are still running may be waiting for one that is deferred, as Lock waits for Unlock.
	if p != memory.Full || calls.inflight == 0 {
		calls.allowance = allowanceBytes
	}
	c.announceLocked()
	c.resumeCallsLocked()
}

// announceLocked sends SETTINGS if the client should have other limits than it has.
func (c *conn) announceLocked() {
	t, limits := &c.mu.throttle, &c.srv.cfg.Limits
	open := len(c.mu.streams.open)
	window, streams := limits.StreamWindowBytes, open+c.srv.streamHeadroom()
	if t.isOn() {
		window, streams = min(window, throttledWindowBytes), open-c.mu.calls.pending+throttledStreams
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

// extendStreamLimitLocked raises the announced limit on streams before the client reaches it.
func (c *conn) extendStreamLimitLocked() {
	t := &c.mu.throttle
	if t.isOn() || t.streams >= c.srv.cfg.Limits.MaxStreams {
		return
	}
	if t.streams-len(c.mu.streams.open) < c.srv.streamHeadroom()/2 {
		c.announceLocked()
	}
}

// refuseIfFullLocked resets a stream that holds more of a request than a throttled client may send, if the account
// is full. It reports whether it did.
func (s *stream) refuseIfFullLocked() bool {
	if s.recv.held == 0 || s.conn.pressureLocked() != memory.Full || s.recv.held <= 2*throttledWindowBytes {
		return false
	}
	s.resetLocked(s.retryCode(), errCanceled)
	return true
}

// retryCode returns the code with which to reset the stream so that the client tries again, if that is safe.
// Clients see REFUSED_STREAM as UNAVAILABLE. After INTERNAL_ERROR, clientv3 opens its streams again.
func (s *stream) retryCode() http2.ErrCode {
	if s.state.pending || s.state.readOnly {
		return http2.ErrCodeRefusedStream
	}
	return http2.ErrCodeInternal
}
