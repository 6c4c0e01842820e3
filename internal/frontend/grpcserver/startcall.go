package grpcserver

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// halfClosed starts the call. The call is deferred if too many are in flight, or if too many
// response bytes wait for the client. No request is lost, but the client can send only what its
// windows still allow.
func (c *Call) halfClosed() *status.Status {
	if !c.hasMsg {
		return status.New(codes.Internal, "cardinality violation: received no request message from non-client-streaming RPC")
	}
	cn := c.conn
	cn.mu.Lock()
	full := len(cn.reader.deferred) > 0 || !cn.mayStartCallLocked()
	cn.mu.calls.deferred = full
	cn.mu.Unlock()
	if full {
		c.retain()
		cn.mu.Lock()
		var exceeded *status.Status
		if !c.state.closed {
			cn.setHeldLocked(&c.stream, len(c.msg))
			if c.compressor != nil { // flow control limits only the compressed bytes
				exceeded = cn.bufferedFullLocked()
			}
		}
		cn.mu.Unlock()
		if exceeded != nil {
			return exceeded
		}
		cn.reader.deferred = append(cn.reader.deferred, c)
		return nil
	}
	cn.startCall(c)
	return nil
}

// startCall runs the handler of a call.
func (c *conn) startCall(call *Call) {
	c.mu.Lock()
	if call.state.closed {
		c.mu.Unlock()
		return
	}
	if call.recv.held > 0 { // the call was deferred
		c.setHeldLocked(&call.stream, 0)
	}
	call.refs += 2
	call.size = len(call.msg)
	c.mu.calls.inflight++
	c.addInflightLocked(call.size)
	c.mu.Unlock()
	call.headers.target.unary(call)
	c.mu.Lock()
	c.releaseCallLocked(call)
	c.unlockAndNotify()
}

// startDeferredCalls starts deferred calls while the limits allow it.
func (c *conn) startDeferredCalls() {
	r := &c.reader
	if len(r.deferred) == 0 {
		return
	}
	for len(r.deferred) > 0 {
		c.mu.Lock()
		mayStart := c.mayStartCallLocked()
		c.mu.calls.deferred = !mayStart
		c.mu.Unlock()
		if !mayStart {
			return
		}
		call := r.deferred[0]
		r.deferred[0] = nil
		r.deferred = r.deferred[1:]
		if len(r.deferred) == 0 {
			r.deferred = nil
		}
		r.requests = true
		c.startCall(call)
		r.yieldToHandlers()
	}
	c.updateConnWindow()
}
