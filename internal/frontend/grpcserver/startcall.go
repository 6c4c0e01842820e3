package grpcserver

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base/memory"
)

// A request that has arrived is deferred if its connection has too much work in flight (Limits), or if there is no
// memory for its handler. Deferred requests start in order, on the reader goroutine.
const (
	// allowanceBytes is the most that a connection may charge for starting calls under pressure. Each call that ends
	// gives its part back, so a connection always has a few calls running, and its backlog shrinks.
	allowanceBytes = 64 << 10
	// smallCallBytes is the most that one call may take from the allowance. A larger call waits for a reservation, or
	// each of many connections could force a large charge.
	smallCallBytes = handlerBytes + 2*smallMessageBytes
	// unreadBytes is how much a connection under pressure may have queued and still start calls, once its calls'
	// responses are part of the queue. A paused watch alone does not stop the calls next to it.
	unreadBytes = 256 << 10
	// guaranteedInflight is how much a connection may still have in flight once TotalInflightBytes is reached.
	// These bytes are left out of the total, so ordinary calls do not touch a shared counter.
	guaranteedInflight = 64 << 10
)

// callCounts tracks a connection's unary calls and HTTP requests. It is guarded by conn.mu.
type callCounts struct {
	pending  int        // streams whose handler has not started
	deferred streamList // the pending streams that are ready to start
	asleep   bool       // the reader has to be interrupted when the first deferred stream may start
	inflight int        // calls that were passed to a handler and have no response yet
	parked   int        // calls in flight that wait for other calls; see Call.Park
	unread   int        // calls whose response waits for the client
	bytes    int        // total request size of those calls
	// allowance is what is left of maxAllowance. Both matter only while the connection is throttled.
	allowance, maxAllowance int
}

// running returns how many calls are in flight that will end whether or not further calls start.
func (c *callCounts) running() int { return c.inflight - c.parked }

// Park says that the call now waits for another call, as Lock waits for Unlock. That call may arrive on the same
// connection, so parked calls never keep it from starting. If they use up the budget, the connection is evicted rather
// than stuck. Park may be called more than once, but not after the call has a response.
func (c *Call) Park() {
	cn := c.conn
	cn.mu.Lock()
	defer cn.unlockAndNotify()
	if c.parked {
		return
	}
	c.parked = true
	cn.mu.calls.parked++
	cn.addInflightLocked(-c.size)
	c.size = 0
	refund := c.charged - memory.Resident(c.charged)
	c.charged -= refund
	cn.memory.Add(memory.Requests, -refund)
	cn.resumeCallsLocked()
}

// Park is like Call.Park, given the context of a registered unary method. It does nothing for other contexts.
func Park(ctx context.Context) {
	t, ok := grpc.ServerTransportStreamFromContext(ctx).(transportStream)
	if !ok {
		return
	}
	if c, ok := t.s.receiver.(*Call); ok {
		c.Park()
	}
}

// halfClosed starts or defers the call.
func (c *Call) halfClosed() *status.Status {
	if !c.hasMsg {
		return status.New(codes.Internal, "cardinality violation: received no request message from non-client-streaming RPC")
	}
	cn := c.conn
	cn.mu.Lock()
	if c.state.closed {
		cn.mu.Unlock()
		return nil
	}
	if c.recv.long != nil {
		c.longArrivedLocked()
	}
	if cn.mu.calls.deferred.first == nil && c.tryStartLocked() {
		c.runUnlocking()
		cn.unlockAndNotify()
		return nil
	}
	cn.unlockAndNotify()
	c.retain()
	cn.mu.Lock()
	defer cn.unlockAndNotify()
	if c.state.closed {
		return nil
	}
	open := c.holdLocked(cap(*c.pooled))
	if !open {
		return nil
	}
	// A large call joins the queue only when it has its memory, so that it does not hold up small ones.
	cost := handlerCost(&c.stream)
	if cost-c.recv.long.paidBytes() <= smallCallBytes || c.reserveLongLocked(cost) {
		c.deferLocked()
	} else {
		c.state.awaitsMemory = true
		cn.throttleLocked()
	}
	return nil
}

// deferLocked adds a call to the queue of those that are ready to start.
func (s *stream) deferLocked() {
	if m := s.recv.long; m != nil {
		m.reservation.LimitOverdraft()
	}
	s.state.awaitsMemory = false
	s.conn.mu.calls.deferred.push(s)
}

// tryStartLocked charges for the handler of a pending stream if the handler may start, and reports whether it may.
func (s *stream) tryStartLocked() bool {
	c, calls := s.conn, &s.conn.mu.calls
	if c.inflightFullLocked() {
		return false
	}
	if c.unreadFullLocked() {
		c.throttleLocked()
		return false
	}
	cost := max(0, handlerCost(s)-s.recv.long.paidBytes())
	if cost > 0 && !c.memory.TryGrow(memory.Requests, cost) {
		c.throttleLocked()
		if calls.allowance <= 0 || cost > smallCallBytes {
			return false
		}
		calls.allowance -= cost
		c.memory.Add(memory.Requests, cost)
	}
	s.charged = cost
	s.state.pending = false
	calls.pending--
	return true
}

// handlerCost returns the memory that the handler of a pending stream will hold.
func handlerCost(s *stream) int {
	call, ok := s.receiver.(*Call)
	if !ok {
		return handlerBytes
	}
	cost := handlerFixedCost(s) + len(call.msg) // the handler has a copy, such as a raft entry
	if call.pooled != nil {
		cost += cap(*call.pooled)
	}
	return cost
}

// handlerFixedCost returns the memory that the handler of a call holds in addition to the request.
func handlerFixedCost(s *stream) int {
	if s.headers.target.registered != nil {
		return handlerBytes
	}
	return callBytes
}

// handlerEndedLocked releases what tryStartLocked has charged, and the memory of a long request.
func (s *stream) handlerEndedLocked() {
	c := s.conn
	s.releaseLongLocked()
	c.memory.Add(memory.Requests, -s.charged)
	c.mu.calls.allowance = min(c.mu.calls.maxAllowance, c.mu.calls.allowance+s.charged)
	s.charged = 0
}

// runUnlocking runs the handler of a call, after tryStartLocked.
func (c *Call) runUnlocking() {
	cn := c.conn
	c.setHeldLocked(0)
	c.refs += 2
	c.size = len(c.msg)
	if c.headers.target.registered != nil {
		c.size = 0 // the handler may wait indefinitely, as for a lock, so only the memory budget limits such calls
	}
	cn.mu.calls.inflight++
	cn.addInflightLocked(c.size)
	cn.unlockAndNotify()
	c.headers.target.unary(c)
	cn.mu.Lock()
	cn.releaseCallLocked(c)
}

// startDeferredCalls starts deferred streams for as long as they may start.
func (c *conn) startDeferredCalls() {
	calls := &c.mu.calls
	c.mu.Lock()
	defer c.unlockAndNotify()
	for calls.deferred.first != nil && calls.deferred.first.tryStartLocked() {
		s := calls.deferred.first
		s.leaveList()
		c.reader.requests = true
		switch r := s.receiver.(type) {
		case *Call:
			r.runUnlocking()
		case *httpCall:
			c.reader.woken++
			c.srv.spawn(r.run)
		}
		c.unlockAndNotify()
		c.reader.yieldToHandlers()
		c.mu.Lock()
	}
	calls.asleep = calls.deferred.first != nil
}

// resumeCallsLocked interrupts the reader if a deferred stream may start. The reader may be blocked in a read.
func (c *conn) resumeCallsLocked() {
	calls := &c.mu.calls
	if !calls.asleep || calls.allowance <= 0 || c.inflightFullLocked() {
		return
	}
	// Only a throttled connection notices when the pressure eases. The reader throttles any other.
	if !c.mu.throttle.isOn() || !c.unreadFullLocked() {
		calls.asleep = false
		c.mu.notify.calls = append(c.mu.notify.calls, c.interruptRead)
	}
}

// unreadFullLocked reports whether new calls must wait until the client has read its responses.
func (c *conn) unreadFullLocked() bool {
	unread := c.mu.out.charged
	if c.mu.calls.unread > 0 {
		unread += c.mu.out.send.queued
	}
	return unread >= unreadBytes && c.memory.Pressure() != memory.None
}

// addInflightLocked adjusts the byte count of requests that have no response yet.
func (c *conn) addInflightLocked(more int) {
	before := max(0, c.mu.calls.bytes-guaranteedInflight)
	c.mu.calls.bytes += more
	if after := max(0, c.mu.calls.bytes-guaranteedInflight); after != before {
		c.srv.inflight.Add(int64(after - before))
	}
}

// inflightFullLocked reports whether new calls must wait until others on this connection have a response.
func (c *conn) inflightFullLocked() bool {
	l, n := &c.srv.cfg.Limits, c.mu.calls.bytes
	return c.mu.calls.running() >= l.MaxInflight || n >= l.MaxInflightBytes ||
		n >= guaranteedInflight && c.srv.inflight.Load() >= int64(l.TotalInflightBytes)
}
