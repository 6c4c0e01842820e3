package transport

import "time"

// bucket is a token bucket: it allows a burst, and then perSecond events a second. It is for one
// goroutine.
type bucket struct {
	burst, perSecond int
	used             int
	at               instant // when used was last reduced
}

// take reports whether another event is allowed.
func (b *bucket) take(now instant) bool {
	if seconds := (now - b.at) / instant(time.Second); seconds > 0 {
		b.used = max(0, b.used-int(min(seconds, 1<<20))*b.perSecond)
		b.at += seconds * instant(time.Second)
	}
	b.used++
	return b.used <= b.burst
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

// answeredResets is how many times more resets are allowed of new streams that have a response.
// clientv3 ends each KeepAliveOnce so.
const answeredResets = 50

// countReset counts the reset of a new stream in b and returns an error if there are too many.
func (c *conn) countReset(b *bucket) error {
	if !b.take(instant(c.lastRead.Load())) {
		return floodError("too many resets")
	}
	return nil
}
