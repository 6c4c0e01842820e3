package grpcserver

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"keelson/internal/base/bufpool"
)

// Call is one inline unary call. It must get exactly one response, directly or through Replies: Reply,
// ReplyBuffer, Fail, or a successful ReplyFrom. The handler may respond itself, or any goroutine may
// respond later. After that the Call must not be used, except that the handler may still read it until
// the handler returns. A call that the client has canceled still needs a response, which is dropped.
//
// Calls are pooled. A Call goes back to the pool once its handler has returned, it has a response, and
// its stream is closed.
type Call struct {
	stream

	// Owned by the reader goroutine until the handler runs.
	msg    []byte
	hasMsg bool    // the message has arrived
	pooled *[]byte // the bufpool.Pool buffer that holds msg; nil if msg is in the read buffer

	// Guarded by conn.mu.
	refs        int  // reference count: one each for the handler, the response, and pending notifications
	contextUsed bool // the context of a registered handler refers to the Call, so it is not pooled
	responded   bool
	parked      bool // see Park
	size        int  // request size plus any bytes added by Charge, while the call is in flight
	onAbandon   func(err error)
	next        *Call // in notifications.freeCalls

	attached any
}

// Message returns the decompressed request. It may be in the connection's read buffer, so it is valid
// only until the handler returns.
func (c *Call) Message() []byte { return c.msg }

// Method returns the full method name, "/package.Service/Method".
func (c *Call) Method() string { return c.headers.target.name }

// Metadata returns the first value for a key, which must be lowercase. It may be called only in the
// handler. The result may be kept. Only decoding a binary value allocates.
func (c *Call) Metadata(key string) (string, bool) { return c.headers.metadataValue(key) }

// AllMetadata returns the metadata of the request. It may be called only in the handler.
func (c *Call) AllMetadata() metadata.MD { return c.headers.metadata() }

// Context returns the call's context, which carries the metadata, peer and deadline. The context is done when
// the client cancels, the deadline passes or the call gets its response. The first use must be in the handler.
func (c *Call) Context() context.Context { return c.stream.context() }

// Peer describes the client's end of the connection.
func (c *Call) Peer() *peer.Peer { return &c.conn.peer }

// Account returns the connection's traffic account; see Config.Account.
func (c *Call) Account() Account { return c.conn.account }

// Attached returns the value that was set with Attach, possibly during an earlier call that used the same
// pooled Call. It may be called only in the handler.
func (c *Call) Attached() any { return c.attached }

// Attach keeps v with the pooled Call, so that later calls of any method reuse its memory. It may
// be called only in the handler.
func (c *Call) Attach(v any) { c.attached = v }

// Charge adds bytes to the call's size for as long as the call is in flight. It is for calls that cost
// much more than the length of their request. It may be called only in the handler, before anything else
// can respond.
func (c *Call) Charge(bytes int) {
	cn := c.conn
	cn.mu.Lock()
	c.size += bytes
	cn.addInflightLocked(bytes)
	cn.mu.Unlock()
}

// OnAbandon registers f to be called if the call ends without a response because the client resets it, its
// deadline passes or its connection closes. f is called at most once, with context.Canceled or
// context.DeadlineExceeded, and must not block. It may run on any goroutine, even concurrently with the
// response. The call still needs a response. OnAbandon may be called only in the handler.
func (c *Call) OnAbandon(f func(err error)) {
	cn := c.conn
	cn.mu.Lock()
	lost := c.err
	if lost == nil {
		c.onAbandon = f
	}
	cn.mu.Unlock()
	if lost != nil {
		f(lost)
	}
}

// Go runs f on its own goroutine, where it may block. If f needs the Message, the handler must copy it first.
func (c *Call) Go(f func(ctx context.Context)) {
	ctx := c.Context()
	c.conn.srv.spawn(func() { f(ctx) })
}

// SetHeader sets the header metadata, and retains md. Call it before responding.
func (c *Call) SetHeader(md metadata.MD) {
	c.conn.mu.Lock()
	c.response.header = md
	c.conn.mu.Unlock()
}

// SetTrailer sets the trailer metadata, and retains md. Call it before responding.
func (c *Call) SetTrailer(md metadata.MD) {
	c.conn.mu.Lock()
	c.response.trailer = md
	c.conn.mu.Unlock()
}

// Reply responds with a copy of msg.
func (c *Call) Reply(msg []byte) { c.respond(nil, msg, nil) }

// ReplyBuffer responds with the message in b and takes over the caller's reference to b.
func (c *Call) ReplyBuffer(b mem.Buffer) { c.respond(nil, b.ReadOnlyData(), b) }

// Fail responds with the status of err. Passing a nil error is a bug in the caller and results in
// status Internal.
func (c *Call) Fail(err error) { c.fail(nil, err) }

func (c *Call) fail(r *Replies, err error) {
	st := statusOf(err)
	if st == nil {
		st = status.New(codes.Internal, "a call failed without an error")
	}
	cn := c.conn
	cn.mu.Lock()
	c.respondLocked(st)
	cn.wakeOrGatherLocked(r)
	cn.unlockAndNotify()
}

// respond responds with a message. If r is nil, the connection is woken now; otherwise r.Flush wakes it.
func (c *Call) respond(r *Replies, msg []byte, buf mem.Buffer) {
	cn := c.conn
	cn.mu.Lock()
	if !c.state.closed {
		c.sendLocked(msg, buf)
	} else if buf != nil {
		buf.Free()
	}
	c.respondLocked(nil)
	cn.wakeOrGatherLocked(r)
	cn.unlockAndNotify()
}

// respondLocked ends the response with the given status, where nil means OK. The Call may be back in the
// pool as soon as mu is released.
func (c *Call) respondLocked(st *status.Status) {
	if c.responded {
		panic("grpcserver: " + c.headers.path + " got two responses")
	}
	cn := c.conn
	c.responded = true
	cn.mu.calls.inflight--
	if c.parked {
		cn.mu.calls.parked--
	}
	cn.addInflightLocked(-c.size)
	c.handlerEndedLocked()
	cn.closeAccountIfDoneLocked()
	if c.state.closed {
		cn.releaseCallLocked(c)
	} else {
		c.state.unread = true // until the stream is closed, which is usually at once
		cn.mu.calls.unread++
		c.endResponseLocked(st)
	}
	cn.resumeCallsLocked()
}

// statusOf converts a handler's error to a status, as grpc-go does.
func statusOf(err error) *status.Status {
	if err == nil {
		return nil
	}
	st, ok := status.FromError(err)
	if !ok {
		st = status.FromContextError(err)
	}
	return st
}

// message implements messageReceiver.
func (c *Call) message(b []byte) *status.Status {
	if c.hasMsg {
		return status.New(
			codes.Internal,
			"cardinality violation: received multiple request messages for non-client-streaming RPC",
		)
	}
	c.msg, c.hasMsg = b, true
	return nil
}

// retain copies the message if it is in the read buffer.
func (c *Call) retain() {
	if !c.hasMsg || c.pooled != nil {
		return
	}
	c.pooled = bufpool.Pool.Get(len(c.msg))
	copy(*c.pooled, c.msg)
	c.msg = (*c.pooled)[:len(c.msg)]
}

// closed implements messageReceiver.
func (c *Call) closed(err error) {
	cn := c.conn
	cn.mu.Lock()
	f := c.onAbandon
	c.onAbandon = nil
	if c.responded {
		f = nil
	}
	cn.mu.Unlock()
	if f != nil && err != nil {
		f(err)
	}
	cn.mu.Lock()
	cn.releaseCallLocked(c)
	cn.unlockAndNotify()
}
