package rpc

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"keelson/internal/base/lockorder"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/telemetry/traffic"
)

// Hot unary methods run on the reader goroutine of their connection and must not block there. A
// call is served in one of three ways:
//
//	now       the response is ready at once. It is written together with the responses to the
//	          other requests from the same socket read
//	async     the server responds later, to many calls together (see replyBatch)
//	blocking  the call may block or take long: it gets a goroutine
//
// The checks, their order, the counters and the log lines are the same as in method.go.

// hotMethods is shared by the hot methods of all services.
type hotMethods struct {
	gate    *gate
	async   Async
	slow    slowLog
	replies replyBatch
	scratch sync.Pool // of *scratch

	maxTxnOps int
}

func newHotMethods(g *gate, d Deps) *hotMethods {
	h := &hotMethods{gate: g, async: d.Async, slow: newSlowLog(d.Slow), maxTxnOps: d.MaxTxnOps}
	h.scratch.New = func() any { return new(scratch) }
	return h
}

// unmarshal decodes a request. It stops early at lists so long that checkTxn will reject them.
func (h *hotMethods) unmarshal(r wireRequest, raw []byte) error {
	if txn, ok := r.(*wire.TxnRequest); ok {
		return txn.UnmarshalLimited(raw, h.maxTxnOps)
	}
	return r.UnmarshalWire(raw)
}

// hotMethod is one hot method.
type hotMethod struct {
	name     string
	kind     traffic.Kind
	observer MethodObserver
	serve    func(*call, *scratch)
	decode   func(raw []byte) (any, error)
	blocking func(ctx context.Context, raw []byte) (*wire.Frame, caller.RangeSource, error)
}

// handle adds a hot method. The serve function runs on the connection's reader. The blocking function serves
// the same method on a separate goroutine, where it may block.
func handle[R any, P interface {
	*R
	wireRequest
}](l *Local, t *grpcserver.Server, service, name string, serve func(*call, *scratch),
	blocking func(context.Context, P) (*wire.Frame, caller.RangeSource, error)) {
	h := l.hot
	m := &hotMethod{
		name:     "/" + service + "/" + name,
		kind:     kindOf(name),
		observer: h.gate.observer.Method(service, name, Unary),
		serve:    serve,
	}
	m.decode = func(raw []byte) (any, error) {
		r := P(new(R))
		return r, h.unmarshal(r, raw)
	}
	m.blocking = func(ctx context.Context, raw []byte) (*wire.Frame, caller.RangeSource, error) {
		r := P(new(R))
		if err := h.unmarshal(r, raw); err != nil {
			return nil, nil, err
		}
		return blocking(ctx, r)
	}
	l.hotMethods[m.name] = m
	t.HandleUnary(m.name, func(c *grpcserver.Call) { h.run(h.callOf(c, m)) })
}

// scratch is the memory that a handler reuses: requests, which alias the message, and a buffer for
// the response.
type scratch struct {
	rng wire.RangeRequest
	put wire.PutRequest
	del wire.DeleteRangeRequest
	txn wire.TxnRequest
	out []byte

	grant  wire.LeaseGrantRequest
	revoke wire.LeaseRevokeRequest
}

// keepScratchBytes is the size of the largest buffer that is kept for reuse.
const keepScratchBytes = 64 << 10

// replyBatch collects responses until Flush. Several goroutines may add responses at the same time. One of them may
// hold the raft lock, so a goroutine that holds mu must not propose (docs/internals/locks.md).
type replyBatch struct {
	mu      lockorder.Mutex[lockorder.Responses]
	replies grpcserver.Replies
}

func (l *replyBatch) reply(c *grpcserver.Call, msg []byte, large *wire.Frame) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if large == nil {
		l.replies.Reply(c, msg)
	} else {
		l.replies.ReplyBuffer(c, large.Buffer())
	}
}

func (l *replyBatch) fail(c *grpcserver.Call, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replies.Fail(c, err)
}

// Flush implements caller.Flusher.
func (l *replyBatch) Flush() {
	l.mu.Lock()
	l.replies.Flush()
	l.mu.Unlock()
}

// exchange carries the request of a hot call and its response. It is a *grpcserver.Call or a *localCall.
type exchange interface {
	caller.Client
	Context() context.Context
	Message() []byte
	Account() grpcserver.Account
	RemoteAddr() net.Addr
	SetTrailer(metadata.MD)
	Go(func(context.Context))
	Reply(msg []byte)
	Fail(err error)
}

// call is a unary call. For an asynchronous call it also serves as the Completion. It is attached to a
// grpcserver.Call and reused with that Call.
type call struct {
	exchange
	remote  *grpcserver.Call // the exchange, or nil for a local call
	hot     *hotMethods
	abandon func(cause error) // calls Abandon for the asynchronous request; allocated once
	method  *hotMethod
	trace   Trace
	started time.Time // according to the observer's clock
	arrived time.Time
	agreed  time.Time // see caller.Timed
	kept    []byte    // the encoded request, or nil if Message still holds it
	id      uint64    // ID of the asynchronous request
	kind    traffic.Kind
	account *traffic.Conn // nil if traffic is not counted
}

// callOf returns the call that is attached to c.
func (h *hotMethods) callOf(c *grpcserver.Call, m *hotMethod) *call {
	x, ok := c.Attached().(*call)
	if !ok || x.hot != h {
		x = &call{hot: h}
		x.abandon = func(cause error) { h.async.Abandon(x.id, cause) }
		c.Attach(x)
	}
	*x = call{exchange: c, remote: c, hot: h, abandon: x.abandon, method: m, kind: m.kind}
	return x
}

// run serves a call.
func (h *hotMethods) run(x *call) {
	m := x.method
	h.gate.observer.BytesReceived(len(x.Message()))
	x.trace = h.gate.trace(x.Context, m.name)
	s := h.scratch.Get().(*scratch)
	m.serve(x, s)
	if cap(s.out) > keepScratchBytes {
		s.out = nil
	}
	h.scratch.Put(s)
}

// admit decodes the request into r and checks it at the gate. If it returns false, it has already
// responded with an error.
func (x *call) admit(r wireRequest) bool {
	if err := x.hot.unmarshal(r, x.Message()); err != nil {
		err = unaryDecodeError(err)
		x.trace.End(err)
		x.Fail(err)
		return false
	}
	x.trace.Request(r)
	x.arrived = x.hot.slow.Clock.Now()
	if _, err := x.hot.gate.admit(x.exchange, Unary, x.hot.gate.learnerServes(r)); err != nil {
		x.log(func(req any) callStats { return measure(req, nil) })
		err = toStatus(err).Err()
		x.trace.End(err)
		x.Fail(err)
		return false
	}
	x.account = x.hot.gate.account(x.Account(), x)
	x.started = x.method.observer.Started()
	x.method.observer.Received()
	return true
}

// Keep implements caller.Completion.
func (x *call) Keep(raw []byte) { x.kept = raw }

// accepted handles the result of submitting an asynchronous request. An error fails the call, unless
// it means that the server has not applied the client's login yet, in which case the call has to block.
func (x *call) accepted(id uint64, err error) {
	switch {
	case err == nil:
		x.id = id
		if x.remote != nil {
			x.remote.OnAbandon(x.abandon)
		}
	case errors.Is(err, auth.ErrAhead):
		x.block()
	default:
		x.reject(err)
	}
}

// block runs the call on a goroutine, with a copy of the request.
func (x *call) block() {
	raw := append([]byte(nil), x.Message()...)
	x.kept = raw
	x.Go(func(ctx context.Context) {
		f, src, err := x.method.blocking(caller.WithTimed(ctx, x), raw)
		if src == nil {
			x.respond(nil, nil, f, err)
			return
		}
		x.RespondFrom(src)
	})
}

func (x *call) reject(err error) { x.respond(nil, nil, nil, err) }

// Respond implements caller.Completion.
func (x *call) Respond(msg []byte, large *wire.Frame, err error) {
	x.respond(&x.hot.replies, msg, large, err)
}

// Flusher implements caller.Completion.
func (x *call) Flusher() caller.Flusher { return &x.hot.replies }

// reasonTrailer is the trailer that says why package admission rejected a call.
const reasonTrailer = "keelson-reason"

// respond ends the call. If l is not nil, the response is sent by l's next Flush. Work that grows with the
// response is done before l is locked, because all asynchronous calls share l.
func (x *call) respond(l *replyBatch, msg []byte, large *wire.Frame, err error) {
	o := x.method.observer
	if large != nil {
		msg = large.Bytes()
	}
	if err != nil {
		msg = nil
	}
	measured := func(req any) callStats { return measure(req, msg) }
	took := x.log(measured)
	x.count(l, len(msg), x.found(msg), took)
	x.keepSlow(measured, took, 0)
	x.kept = nil
	if err != nil {
		if why, ok := errors.AsType[*admission.Rejection](err); ok {
			x.SetTrailer(metadata.Pairs(reasonTrailer, why.Text))
		}
		st := toStatus(err)
		err = st.Err()
		o.Handled(st.Code(), x.started)
		x.trace.End(err)
		if l == nil || x.remote == nil {
			x.Fail(err)
		} else {
			l.fail(x.remote, err)
		}
		return
	}
	x.trace.Response(msg)
	x.sent(len(msg))
	switch {
	case x.remote == nil && large != nil:
		x.exchange.(*localCall).end(caller.Response{Frame: large}, nil)
	case x.remote != nil && l != nil:
		l.reply(x.remote, msg, large)
	case large == nil:
		x.Reply(msg)
	default:
		x.remote.ReplyBuffer(large.Buffer())
	}
}

// sent counts a successful response of the given size.
func (x *call) sent(bytes int) {
	x.method.observer.Sent()
	x.method.observer.Handled(codes.OK, x.started)
	x.hot.gate.observer.BytesSent(bytes)
	x.trace.End(nil)
}

// RespondFrom implements caller.Completion. The call's logged duration ends when sending of the response begins.
func (x *call) RespondFrom(src caller.RangeSource) {
	size, count := src.Size(), src.Count()
	after := *x // x is reused once the response is sent, so keep a copy of this call's fields
	measured := func(req any) callStats {
		st := measure(req, nil)
		st.responseSize, st.responseCount = size, count
		return st
	}
	var took time.Duration
	onStart := func() {
		took = x.log(measured)
		x.count(nil, size, count, took)
		x.sent(size)
	}
	if x.remote == nil {
		onStart()
		x.keepSlow(measured, took, 0)
		x.exchange.(*localCall).end(caller.Response{Source: src}, nil)
		return
	}
	if err := x.remote.ReplyFrom(size, src, onStart); err != nil {
		x.reject(err)
		return
	}
	total := after.hot.slow.Clock.Now().Sub(after.arrived)
	after.keepSlow(measured, total, total-took)
}

// log logs a slow call, and returns its duration. It must run before the response is sent: the call
// is reused after that.
func (x *call) log(measured func(req any) callStats) time.Duration {
	slow := &x.hot.slow
	took := slow.Clock.Now().Sub(x.arrived)
	if line := slow.check(took); line != nil {
		x.hot.gate.guard.Run("request log", func() {
			line.Write(slow.fields(x.RemoteAddr(), x.arrived, took, x.method.name, measured(x.request()))...)
		})
	}
	return took
}

// raw returns the encoded request.
func (x *call) raw() []byte {
	if x.kept != nil {
		return x.kept
	}
	return x.Message()
}

// request decodes the request again, for the log. It may run on the apply goroutine.
func (x *call) request() any {
	if x.kind == traffic.Txn && wire.IsLongTxn(x.raw()) {
		return undecoded(x.raw())
	}
	r, err := x.method.decode(x.raw())
	if err != nil {
		return nil
	}
	return r
}
