package grpcserver

import "time"

// bucket is a token bucket that allows a burst, and then perSecond events per second. It is not safe for
// concurrent use.
type bucket struct {
	burst, perSecond int
	used             int
	at               instant // when the used field was last reduced
}

// take reports whether another event is allowed.
func (b *bucket) take(now instant) bool {
	if seconds := (now - b.at) / instant(time.Second); seconds > 0 {
		b.used = max(0, b.used-int(min(seconds, 1<<20))*b.perSecond)
		b.at += seconds * instant(time.Second)
	}
	if b.used >= b.burst {
		return false
	}
	b.used++
	return true
}

// countEmptyFrame counts a frame without content and returns an error if there are too many.
func (c *conn) countEmptyFrame() error {
	if !c.reader.controls.take(instant(c.lastRead.Load())) {
		return floodError("too many frames without content")
	}
	return nil
}

// Resets of streams older than uncountedAfter are not counted. If the server stalls, a client may
// reset all its open streams at once. An attacker gains nothing by waiting that long.
const uncountedAfter = instant(time.Second)

// cancelPause is how long the reader pauses for each cancellation beyond the limit, which allows
// 20,000 cancellations per second. The connection is not closed, because a busy client with short deadlines looks
// the same as a rapid reset attack.
const cancelPause = 50 * time.Microsecond

// countCancelLocked counts the client's reset of a stream, unless the stream is old or the client
// may have seen a response. clientv3 ends each KeepAliveOnce by canceling it after the response.
func (s *stream) countCancelLocked() {
	c := s.conn
	now := instant(c.lastRead.Load())
	age := now - s.request.opened
	if age >= uncountedAfter || s.response.headersSent && age > 0 {
		return
	}
	if !c.reader.cancels.take(now) {
		c.reader.pause += cancelPause
	}
}

// pauseAfterCancels makes the reader sleep for the delay that the client's cancellations have accumulated.
// It sleeps only once the delay reaches a millisecond, because shorter timers are imprecise.
func (c *conn) pauseAfterCancels() {
	if c.reader.pause < time.Millisecond {
		return
	}
	timer := c.srv.cfg.Clock.NewTimer(c.reader.pause)
	defer timer.Stop()
	c.reader.pause = 0
	select {
	case <-timer.C():
	case <-c.srv.ctx.Done():
	}
}

// countReset counts a reset that a client's error has caused and returns an error if there are too
// many.
func (c *conn) countReset() error {
	if !c.reader.resets.take(instant(c.lastRead.Load())) {
		return floodError("too many resets")
	}
	return nil
}
