package grpcserver

import (
	"context"

	"golang.org/x/net/http2"
)

// tick runs the timers of a connection that are due: deadlines of streams, keepalive, write
// timeout, handshake timeout and graceful drain. It runs on the timer goroutine.
func (c *conn) tick(now instant) {
	timeout := instant(c.srv.cfg.KeepAliveTimeout)
	c.mu.Lock()
	k := &c.mu.keepalive
	k.armed = 0
	o := &c.mu.out
	c.expireTimersLocked(now)
	if at := c.mu.throttle.checkAt; at != 0 && at <= now {
		c.checkThrottleLocked(now)
	}
	if at := c.mu.streams.shrinkAt; at != 0 && at <= now {
		c.shrinkTableLocked(now)
	}
	lastRead := instant(c.lastRead.Load())
	if k.pingAt != 0 && lastRead > k.pingAt {
		k.pingAt = 0
	}
	if c.mu.readBufferGrown && lastRead+shrinkAfter <= now {
		c.mu.readBufferGrown = false
		c.mu.notify.calls = append(c.mu.notify.calls, c.interruptRead)
	}
	writeStalled := o.writeAt != 0 && o.writeAt+timeout <= now
	if writeStalled && !c.mu.closed && !c.srv.cfg.sourcesPinFiles() {
		writeStalled = false
		o.writeAt = now // check again after another timeout
	}
	expired := k.handshakeUntil != 0 && k.handshakeUntil <= now ||
		writeStalled ||
		k.pingAt != 0 && k.pingAt+timeout <= now ||
		c.mu.drain.tickLocked(c, now)
	mayPing := !k.disabled && k.handshakeUntil == 0 && k.pingAt == 0 && !c.mu.closed
	if !expired && mayPing && lastRead+c.srv.cfg.pingAfter() <= now {
		k.pingAt = now
		o.bytes = appendPing(o.begin(c.srv), 0, [8]byte{pingPayload: pingPlain})
		c.wakeLocked()
	}
	if !expired {
		c.armNextLocked(lastRead)
	}
	c.unlockAndNotify()
	if expired {
		c.srv.workers.run(c.closeSocket) // closing a TLS connection writes to it, which may block
	}
}

// armNextLocked requests the next tick. It skips instants that have passed, because they would
// cause an endless series of ticks.
func (c *conn) armNextLocked(lastRead instant) {
	timeout := instant(c.srv.cfg.KeepAliveTimeout)
	k, o := &c.mu.keepalive, &c.mu.out
	var stalled, ping, shrink, stream instant
	switch {
	case k.pingAt != 0:
		ping = k.pingAt + timeout
	case k.handshakeUntil == 0 && !c.mu.closed && !k.disabled:
		ping = lastRead + c.srv.cfg.pingAfter()
	}
	if o.writeAt != 0 {
		stalled = o.writeAt + timeout
	}
	if c.mu.readBufferGrown {
		shrink = lastRead + shrinkAfter
	}
	if s := c.mu.timers.top(); s != nil {
		stream = s.timer.at
	}
	var next instant
	for _, at := range []instant{
		stalled, ping, shrink, stream, k.handshakeUntil, c.mu.drain.next(), c.mu.throttle.checkAt, c.mu.streams.shrinkAt,
	} {
		if at != 0 && (next == 0 || at < next) {
			next = at
		}
	}
	if next != 0 {
		c.armLocked(next)
	}
}

// expireTimersLocked resets streams whose deadline has passed, and handles streams that have waited
// too long for window.
func (c *conn) expireTimersLocked(now instant) {
	s := c.mu.timers.top()
	if s == nil || s.timer.at > now {
		return
	}
	for ; s != nil && s.timer.at <= now; s = c.mu.timers.top() {
		switch {
		case s.timer.deadline != 0 && s.timer.deadline <= now:
			s.resetLocked(http2.ErrCodeCancel, context.DeadlineExceeded)
			continue
		case s.chunks.wanted > 0:
			s.stalledLocked(now)
		default: // the stream has received window in the meantime
			s.timer.stallAt = 0
		}
		s.setTimerLocked()
	}
}

// stalledLocked handles a stream that has waited for window until timer.stallAt. After a short
// wait it wakes the goroutine that sends the message. After a long one it resets the stream if the
// stream's Source may keep obsolete files on disk.
func (s *stream) stalledLocked(now instant) {
	c := s.conn
	s.timer.stallAt = 0
	if s.timer.stallResets {
		if !c.srv.cfg.sourcesPinFiles() {
			s.timer.stallAt = now + stalledAfter
			return
		}
		s.resetLocked(http2.ErrCodeEnhanceYourCalm, errCanceled)
		return
	}
	s.timer.stalled = true
	s.waiting.wakeSender()
}
