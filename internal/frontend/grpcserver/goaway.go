package grpcserver

import (
	"time"

	"golang.org/x/net/http2"
)

// finalGoAwayAfter is how long the second GOAWAY waits for the acknowledgment of the ping.
const finalGoAwayAfter = instant(5 * time.Second)

// drainState is the progress of a graceful drain (RFC 9113, section 6.8). It takes two GOAWAY
// frames. The first asks the client to open no more streams. Streams that it opens before it has
// seen the frame still run. A ping follows the first GOAWAY. When it is acknowledged, the second
// GOAWAY names the last stream. The connection is closed after that stream. drainState is guarded
// by conn.mu.
type drainState struct {
	firstSent bool    // the first GOAWAY was sent
	finalAt   instant // deadline for sending the second GOAWAY, or 0 if it was sent or is not due
	finalSent bool    // the second GOAWAY was sent, with the stream ID in the last field
	last      uint32
	// If the closing field is set, the connection closes after the pending output. The closed field is set once
	// that output is written, and the client then has until closeAt to close its side.
	closing, closed bool
	closeAt         instant
	evictedAt       instant // 0 if the connection was not evicted; see accountOwner.Evict
}

func (d *drainState) next() instant {
	switch {
	case d.closeAt != 0:
		return d.closeAt
	default:
		return d.finalAt
	}
}

// tickLocked handles the timers that are due. It reports whether the socket must be closed.
func (d *drainState) tickLocked(c *conn, now instant) (expired bool) {
	if d.finalAt != 0 && d.finalAt <= now {
		c.sendFinalGoAwayLocked()
	}
	return d.closeAt != 0 && d.closeAt <= now
}

// drain starts a graceful drain.
func (c *conn) drain() {
	c.mu.Lock()
	defer c.unlockAndNotify()
	d := &c.mu.drain
	if d.firstSent || d.closing || c.mu.closed {
		return
	}
	d.firstSent = true
	d.finalAt = c.srv.time.now() + finalGoAwayAfter
	b := appendGoAway(c.mu.out.begin(c.srv), maxStreamID, http2.ErrCodeNo, "graceful_stop")
	c.mu.out.bytes = appendPing(b, 0, [8]byte{pingPayload: pingGoAway})
	c.armLocked(d.finalAt)
	c.wakeLocked()
}

// sendFinalGoAwayLocked runs when the ping is acknowledged, or after finalGoAwayAfter.
func (c *conn) sendFinalGoAwayLocked() {
	d := &c.mu.drain
	if !d.firstSent || d.finalSent {
		return
	}
	d.finalSent, d.finalAt, d.last = true, 0, c.mu.streams.last
	c.mu.out.bytes = appendGoAway(c.mu.out.begin(c.srv), d.last, http2.ErrCodeNo, "graceful_stop")
	c.closeIfDrainedLocked()
	c.wakeLocked()
}

// closeIfDrainedLocked closes a drained connection after its last stream.
func (c *conn) closeIfDrainedLocked() {
	if d := &c.mu.drain; d.finalSent && len(c.mu.streams.open) == 0 {
		d.closing = true
	}
}

// writtenLocked is called after the connection's last write.
func (d *drainState) writtenLocked(c *conn) {
	d.closed = true
	d.closeAfterLocked(c, lingerTime)
}

// closeAfterLocked has the socket closed after the given time at the latest.
func (d *drainState) closeAfterLocked(c *conn, after instant) {
	if at := c.srv.time.now() + after; d.closeAt == 0 || at < d.closeAt {
		d.closeAt = at
		c.armLocked(at)
	}
}

// closeWrite closes the sending side of the connection, so that the client closes its own side.
// Closing the socket at once would reset the connection if there is unread input, and the client could
// lose the last frames. The socket is closed after lingerTime.
func (c *conn) closeWrite() {
	if half, ok := c.nc.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // it fails only if the connection is gone
	}
}
