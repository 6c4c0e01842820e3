package grpcserver

import (
	"net/http"
	"time"
)

// accountOwner gives up a connection's memory when the budget asks for it. It implements memory.Owner.
//
// Nothing records when a stream began to wait for its client, because that would slow down every response. While
// memory is short, the budget asks repeatedly, and each call compares the streams with what the previous calls saw.
type accountOwner struct{ c *conn }

const (
	// progressBytes is how much has to be transferred to count as progress, so that a trickle does not.
	progressBytes = 16 << 10
	// minWalkInterval limits how often the streams of a connection are examined.
	minWalkInterval = instant(250 * time.Millisecond)
	// writePatience applies to the unread response of a call that may have changed something. Such a call cannot be
	// repeated, so it is reset only as a last resort.
	writePatience = instant(time.Minute)
	// evictPatience is how long the started writes of an evicted connection may take. It outlasts an election and the
	// timeout of a request.
	evictPatience = instant(10 * time.Second)
	// evictLinger is how long an evicted connection stays open, so that its GOAWAY can be written.
	evictLinger = instant(20 * time.Millisecond)
)

// progress measures how long a transfer has stalled. It is guarded by conn.mu.
type progress struct {
	bytes int64   // transferred so far
	mark  int64   // the bytes field at the time in the since field
	since instant // when the transfer was first seen waiting, or 0 if it is not waiting
}

// observe returns how long the transfer has been waiting without progress.
func (p *progress) observe(waiting bool, now instant) instant {
	switch {
	case !waiting:
		p.since = 0
		return 0
	case p.since == 0 || p.bytes-p.mark >= progressBytes:
		p.since, p.mark = now, p.bytes
	}
	return now - p.since
}

// ResetStalled implements memory.Owner.
func (o accountOwner) ResetStalled(patience time.Duration) (reset bool) {
	c, limit := o.c, instant(patience)
	now := c.srv.time.now()
	c.mu.Lock()
	defer c.unlockAndNotify()
	if c.mu.walkedAt != 0 && now-c.mu.walkedAt < minWalkInterval {
		return false
	}
	c.mu.walkedAt = now
	out := &c.mu.out
	outputStalled := out.progress.observe(out.writeAt != 0 || out.hasReady(), now)
	spared := false
	for _, s := range c.mu.streams.open {
		stalled, allowed := o.stalledForLocked(s, now, outputStalled), limit
		if isWrite(s) {
			allowed = max(limit, writePatience)
			spared = spared || outputStalled < allowed
		}
		if stalled >= allowed {
			s.resetLocked(retryCode(s), errCanceled)
			reset = true
		}
	}
	if out.writeAt != 0 && outputStalled >= limit && !spared { // only closing the socket frees what is being written
		c.mu.drain.closeAfterLocked(c, 0)
		return true
	}
	return reset
}

// stalledForLocked returns how long the stream has waited for its client. A stream that has window takes turns with
// the other streams, so it is judged by outputStalled, the corresponding time for the whole connection.
func (o accountOwner) stalledForLocked(s *stream, now, outputStalled instant) instant {
	sending := s.send.bytes > 0 || s.chunks.wanted > 0 || s.chunks.pending != nil
	if sending && o.c.mu.out.send.windowOf(s) > 0 {
		return outputStalled
	}
	return s.progress.observe(sending || awaitsRequestLocked(s), now)
}

// awaitsRequestLocked reports whether the server holds memory for a request that the client could continue to send.
func awaitsRequestLocked(s *stream) bool {
	if s.state.remoteClosed {
		return false
	}
	if long := s.recv.long; long != nil {
		return long.isAdmitted()
	}
	if h, ok := s.receiver.(*httpCall); ok {
		// A body of unknown length may be a stream of small requests with long pauses in between.
		return h.readable != nil && (s.headers.contentLength > 0 || s.progress.bytes > progressBytes)
	}
	return s.state.pending || s.recv.missing > 0 && !s.recv.throttled
}

// isWrite reports whether the stream is a unary call or HTTP request that has started and may change something.
// A parked call does not count, because giving it time to finish would only keep its memory in use.
func isWrite(s *stream) bool {
	if s.response.http { // a response that has begun but not ended is a stream of events
		unary := s.state.remoteClosed && (!s.response.headersSent || s.response.ended)
		return unary && !s.state.pending && s.headers.method != http.MethodGet
	}
	call, isCall := s.receiver.(*Call)
	if !isCall || s.state.pending || s.state.readOnly || call.parked && !call.responded {
		return false
	}
	r := s.headers.target.registered
	return r == nil || r.unary != nil
}

// hasRunningWriteLocked reports whether the connection has a write that has not begun to respond.
func (o accountOwner) hasRunningWriteLocked() bool {
	for _, s := range o.c.mu.streams.open {
		if isWrite(s) && !s.response.headersSent {
			return true
		}
	}
	return false
}

// Evict implements memory.Owner. It sends GOAWAY, so that the client opens another connection, and resets every
// stream except writes. A later call closes the connection, unless writes are running and have time left.
func (o accountOwner) Evict() {
	c := o.c
	c.mu.Lock()
	defer c.unlockAndNotify()
	d := &c.mu.drain
	if d.evictedAt != 0 {
		if !o.hasRunningWriteLocked() || c.srv.time.now()-d.evictedAt >= evictPatience {
			d.closeAfterLocked(c, evictLinger)
		}
		return
	}
	d.evictedAt, d.firstSent = c.srv.time.now(), true
	c.sendFinalGoAwayLocked()
	for _, s := range c.mu.streams.open {
		if !isWrite(s) {
			s.resetLocked(retryCode(s), errCanceled)
		}
	}
	if len(c.mu.streams.open) == 0 {
		d.closeAfterLocked(c, evictLinger)
	}
}
