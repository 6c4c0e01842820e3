package grpcserver

import (
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// budget counts what all connections of a Server hold together. Requests in one frame, and
// responses that go straight to the output, are not counted.
type budget struct {
	buffered    atomic.Int64 // sum of connRecv.buffered
	admitted    atomic.Int64 // sum of connRecv.admitted
	queued      atomic.Int64 // sum of connSend.queued
	inflight    atomic.Int64 // sum of callCounts.bytes beyond littleInflight
	headerBytes atomic.Int64 // sum of streamTable.headerBytes beyond littleHeaderBytes
}

const (
	// A connection that holds at most 1/littleShare of TotalPartialBytes may exceed that most,
	// by up to 1/reserveShare.
	littleShare  = 256
	reserveShare = 4
	// littleQueued is what a connection may have queued when TotalQueuedBytes is reached. Calls are
	// started below it, because the client reads.
	littleQueued = 64 << 10
	// littleInflight is what a connection may have in flight when TotalInflightBytes is reached. It
	// is not counted, so ordinary calls change no shared counter.
	littleInflight = 64 << 10
	// littleHeaderBytes is the same for header lists and TotalOpenHeaderBytes.
	littleHeaderBytes = 64 << 10
)

// callCounts are the inline unary calls of a connection. They are guarded by conn.mu.
type callCounts struct {
	inflight int  // calls that a handler has and that have no response yet
	bytes    int  // sum of their requests
	deferred bool // calls wait to be started, see Call.halfClosed
}

// addBufferedLocked counts bytes of requests that are incomplete or wait for their handler.
func (c *conn) addBufferedLocked(more int) {
	if more != 0 {
		c.mu.recv.buffered += more
		c.srv.budget.buffered.Add(int64(more))
	}
}

// setHeldLocked sets how many of these bytes belong to a stream.
func (c *conn) setHeldLocked(s *stream, bytes int) {
	c.addBufferedLocked(bytes - s.recv.held)
	s.recv.held = bytes
}

// addQueuedLocked counts bytes of responses that wait for the client.
func (c *conn) addQueuedLocked(more int) {
	if more != 0 {
		c.mu.out.send.queued += more
		c.srv.budget.queued.Add(int64(more))
	}
}

// addHeaderBytesLocked counts bytes of the header lists of open streams.
func (c *conn) addHeaderBytesLocked(more int) {
	before := c.mu.streams.headerBytes
	c.mu.streams.headerBytes += more
	if before > littleHeaderBytes || c.mu.streams.headerBytes > littleHeaderBytes {
		c.srv.budget.headerBytes.Add(int64(max(littleHeaderBytes, c.mu.streams.headerBytes) - max(littleHeaderBytes, before)))
	}
}

// headerBytesFullLocked reports that no further header list may be held.
func (c *conn) headerBytesFullLocked() bool {
	l, n := &c.srv.cfg.Limits, c.mu.streams.headerBytes
	return n >= l.MaxOpenHeaderBytes ||
		n >= littleHeaderBytes && c.srv.budget.headerBytes.Load() >= int64(l.TotalOpenHeaderBytes)
}

// addInflightLocked counts bytes of requests that have no response yet.
func (c *conn) addInflightLocked(more int) {
	before := max(0, c.mu.calls.bytes-littleInflight)
	c.mu.calls.bytes += more
	if after := max(0, c.mu.calls.bytes-littleInflight); after != before {
		c.srv.budget.inflight.Add(int64(after - before))
	}
}

// inflightFullLocked reports that new calls wait until others of this connection have a response.
func (c *conn) inflightFullLocked() bool {
	l, n := &c.srv.cfg.Limits, c.mu.calls.bytes
	return c.mu.calls.inflight >= l.MaxInflight || n >= l.MaxInflightBytes ||
		n >= littleInflight && c.srv.budget.inflight.Load() >= int64(l.TotalInflightBytes)
}

// mayStartCallLocked reports that the limits allow another call.
func (c *conn) mayStartCallLocked() bool {
	l := &c.srv.cfg.Limits
	return !c.inflightFullLocked() && c.mu.out.send.queued < l.MaxQueuedBytes && !c.queuedFullLocked()
}

// resumeCallsLocked interrupts the reader if deferred calls may start. The reader may be blocked in
// a read.
func (c *conn) resumeCallsLocked() {
	if c.mu.calls.deferred && c.mayStartCallLocked() {
		c.mu.calls.deferred = false
		c.mu.notify.calls = append(c.mu.notify.calls, c.interruptRead)
	}
}

// bufferedFullLocked returns a status if an incomplete request exceeds the limits. nil: it may
// continue.
func (c *conn) bufferedFullLocked() *status.Status {
	l := &c.srv.cfg.Limits
	// A client may fill the initial window of each stream without asking, so a burst of long requests
	// must not count against it.
	if c.mu.recv.buffered > l.MaxPartialBytes+len(c.mu.streams.open)*l.StreamWindowBytes {
		return status.New(codes.ResourceExhausted, "too many unfinished requests on this connection")
	}
	total, limit := int(c.srv.budget.buffered.Load()), l.TotalPartialBytes
	if total <= limit || total <= limit+limit/reserveShare && c.mu.recv.buffered <= limit/littleShare {
		return nil
	}
	return status.New(codes.ResourceExhausted, "too many unfinished requests")
}

// queuedFullLocked reports that TotalQueuedBytes is reached and that this connection has a share in
// it. The client ends that by reading, whatever other clients do.
func (c *conn) queuedFullLocked() bool {
	return c.mu.out.send.queued >= littleQueued && c.srv.budget.full(&c.srv.cfg.Limits)
}

// mayQueueLocked reports that n bytes more of a response may wait for the client.
func (c *conn) mayQueueLocked(n int) bool {
	return c.mu.out.send.queued+n <= c.srv.cfg.Limits.MaxQueuedBytes && !c.queuedFullLocked()
}

// queuedExcessiveLocked reports that the connection has queued far more than deferring its calls can
// prevent: its open streams go on sending.
func (c *conn) queuedExcessiveLocked() bool {
	l, n := &c.srv.cfg.Limits, c.mu.out.send.queued
	return n > 4*l.MaxQueuedBytes || n > l.MaxQueuedBytes/4 && c.srv.budget.full(l)
}

func (b *budget) full(l *Limits) bool { return b.queued.Load() >= int64(l.TotalQueuedBytes) }

// underPressure reports whether clients that have stopped reading must give up what they hold.
func (s *Server) underPressure() bool {
	return s.budget.full(&s.cfg.Limits) || s.cfg.UnderPressure != nil && s.cfg.UnderPressure()
}
