package grpcserver

import (
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// budget counts the memory that all connections of a Server hold together. Requests that fit into one
// frame, and responses that go straight to the output, are not counted.
type budget struct {
	buffered    atomic.Int64 // sum of connRecv.buffered
	admitted    atomic.Int64 // sum of connRecv.admitted
	queued      atomic.Int64 // sum of connSend.queued
	inflight    atomic.Int64 // sum of callCounts.bytes beyond guaranteedInflight
	headerBytes atomic.Int64 // sum of streamTable.headerBytes beyond guaranteedHeaderBytes
}

const (
	// A connection that holds at most 1/guaranteedShare of TotalPartialBytes may push the total over that
	// limit, by up to 1/reserveShare of it.
	guaranteedShare = 256
	reserveShare    = 4
	// guaranteedQueued is how many bytes a connection may still have queued once TotalQueuedBytes is reached.
	// Below this amount, calls are still started because the client is evidently reading.
	guaranteedQueued = 64 << 10
	// guaranteedInflight is how much a connection may still have in flight once TotalInflightBytes is reached.
	// These bytes are left out of the total, so ordinary calls do not touch a shared counter.
	guaranteedInflight = 64 << 10
	// guaranteedHeaderBytes is the corresponding allowance for header lists and TotalOpenHeaderBytes.
	guaranteedHeaderBytes = 64 << 10
)

// callCounts counts a connection's inline unary calls. It is guarded by conn.mu.
type callCounts struct {
	inflight int  // calls that were passed to a handler and have no response yet
	bytes    int  // total request size of those calls
	deferred bool // some calls are waiting to be started; see Call.halfClosed
}

// addBufferedLocked adjusts the byte count of requests that are incomplete or waiting for their handler.
func (c *conn) addBufferedLocked(more int) {
	if more != 0 {
		c.mu.recv.buffered += more
		c.srv.budget.buffered.Add(int64(more))
	}
}

// setHeldLocked sets how many of the connection's buffered bytes belong to a stream.
func (c *conn) setHeldLocked(s *stream, bytes int) {
	c.addBufferedLocked(bytes - s.recv.held)
	s.recv.held = bytes
}

// addQueuedLocked adjusts the byte count of responses that are waiting for the client to read them.
func (c *conn) addQueuedLocked(more int) {
	if more != 0 {
		c.mu.out.send.queued += more
		c.srv.budget.queued.Add(int64(more))
	}
}

// addHeaderBytesLocked adjusts the byte count of the open streams' header lists.
func (c *conn) addHeaderBytesLocked(more int) {
	before := c.mu.streams.headerBytes
	c.mu.streams.headerBytes += more
	if before > guaranteedHeaderBytes || c.mu.streams.headerBytes > guaranteedHeaderBytes {
		delta := max(guaranteedHeaderBytes, c.mu.streams.headerBytes) - max(guaranteedHeaderBytes, before)
		c.srv.budget.headerBytes.Add(int64(delta))
	}
}

// headerBytesFullLocked reports whether the limits forbid holding another header list.
func (c *conn) headerBytesFullLocked() bool {
	l, n := &c.srv.cfg.Limits, c.mu.streams.headerBytes
	return n >= l.MaxOpenHeaderBytes ||
		n >= guaranteedHeaderBytes && c.srv.budget.headerBytes.Load() >= int64(l.TotalOpenHeaderBytes)
}

// addInflightLocked adjusts the byte count of requests that have no response yet.
func (c *conn) addInflightLocked(more int) {
	before := max(0, c.mu.calls.bytes-guaranteedInflight)
	c.mu.calls.bytes += more
	if after := max(0, c.mu.calls.bytes-guaranteedInflight); after != before {
		c.srv.budget.inflight.Add(int64(after - before))
	}
}

// inflightFullLocked reports whether new calls must wait until others on this connection have a response.
func (c *conn) inflightFullLocked() bool {
	l, n := &c.srv.cfg.Limits, c.mu.calls.bytes
	return c.mu.calls.inflight >= l.MaxInflight || n >= l.MaxInflightBytes ||
		n >= guaranteedInflight && c.srv.budget.inflight.Load() >= int64(l.TotalInflightBytes)
}

// mayStartCallLocked reports whether the limits allow another call.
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

// bufferedFullLocked returns an error status if an incomplete request exceeds the limits, or nil if the
// request may continue.
func (c *conn) bufferedFullLocked() *status.Status {
	l := &c.srv.cfg.Limits
	// A client may fill the initial window of each stream without asking, so a burst of large requests
	// must not count against the client.
	if c.mu.recv.buffered > l.MaxPartialBytes+len(c.mu.streams.open)*l.StreamWindowBytes {
		return status.New(codes.ResourceExhausted, "too many unfinished requests on this connection")
	}
	total, limit := int(c.srv.budget.buffered.Load()), l.TotalPartialBytes
	if total <= limit || total <= limit+limit/reserveShare && c.mu.recv.buffered <= limit/guaranteedShare {
		return nil
	}
	return status.New(codes.ResourceExhausted, "too many unfinished requests")
}

// queuedFullLocked reports whether TotalQueuedBytes is reached and this connection contributes to it.
// The client can always end that state by reading, whatever other clients do.
func (c *conn) queuedFullLocked() bool {
	return c.mu.out.send.queued >= guaranteedQueued && c.srv.budget.full(&c.srv.cfg.Limits)
}

// mayQueueLocked reports whether n more bytes of a response may be queued for the client.
func (c *conn) mayQueueLocked(n int) bool {
	return c.mu.out.send.queued+n <= c.srv.cfg.Limits.MaxQueuedBytes && !c.queuedFullLocked()
}

// queuedExcessiveLocked reports whether the connection has queued far more than its limit. Deferring new
// calls cannot prevent that, because streams that are already open keep sending.
func (c *conn) queuedExcessiveLocked() bool {
	l, n := &c.srv.cfg.Limits, c.mu.out.send.queued
	return n > 4*l.MaxQueuedBytes || n > l.MaxQueuedBytes/4 && c.srv.budget.full(l)
}

func (b *budget) full(l *Limits) bool { return b.queued.Load() >= int64(l.TotalQueuedBytes) }

// underPressure reports whether clients that have stopped reading must give up the resources that they hold.
func (s *Server) underPressure() bool {
	return s.budget.full(&s.cfg.Limits) || s.cfg.UnderPressure != nil && s.cfg.UnderPressure()
}
