package rpc

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/lockorder"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/telemetry/traffic"
)

// Each hot unary method is one function that takes a caller.Call. A call from the network first runs that function
// on the reader goroutine of its connection, where it must not block. It ends in one of three ways:
//
//	a response      which is written together with the responses to the other requests from the same socket read
//	pending         the server responds later, to many calls together (see replyBatch)
//	ErrWouldBlock   the same function runs again on a goroutine, with a context
//
// A local call has a goroutine already, so it starts with the last of these. The checks, their order, the counters and
// the log lines are the same as in method.go.

// hotMethods is shared by the hot methods of all services.
type hotMethods struct {
	gate    *gate
	kv      KV
	slow    slowLog
	replies replyBatch

	maxTxnOps int
}

func newHotMethods(g *gate, d Deps) *hotMethods {
	return &hotMethods{gate: g, kv: d.KV, slow: newSlowLog(d.Slow), maxTxnOps: d.MaxTxnOps}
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
	name       string
	kind       traffic.Kind
	observer   MethodObserver
	newRequest func() wireRequest
	serve      func(*caller.Call, wireRequest) (caller.Response, error)
	scratch    sync.Pool // of *scratch
}

// handle adds a hot method to the server t and to the local tables.
func handle[R any, P interface {
	*R
	wireRequest
}](l *Local, t *grpcserver.Server, service, name string, serve func(*caller.Call, P) (caller.Response, error)) {
	h := l.hot
	m := &hotMethod{
		name:       "/" + service + "/" + name,
		kind:       kindOf(name),
		observer:   h.gate.observer.Method(service, name, Unary),
		newRequest: func() wireRequest { return P(new(R)) },
		serve:      func(c *caller.Call, r wireRequest) (caller.Response, error) { return serve(c, r.(P)) },
	}
	m.scratch.New = func() any { return &scratch{request: m.newRequest()} }
	l.hotMethods[m.name] = m
	t.HandleUnary(m.name, func(c *grpcserver.Call) {
		x := h.callOf(c, m)
		x.begin()
		x.run(caller.Call{Client: c, Completion: x, Memory: c.Memory()})
	})
}

// scratch is the memory that the calls of a method reuse.
type scratch struct {
	request wireRequest // aliases the message
	call    caller.Call
	out     []byte // becomes call.Scratch
}

// keepScratchBytes is the size of the largest buffer that is kept for reuse.
const keepScratchBytes = 64 << 10

// recycle returns s to the pool, without the references that would keep a request or its client alive.
func (m *hotMethod) recycle(s *scratch) {
	s.out = s.call.Scratch
	if cap(s.out) > keepScratchBytes {
		s.out = nil
	}
	s.call = caller.Call{}
	_ = s.request.UnmarshalWire(nil) // an empty message is valid
	m.scratch.Put(s)
}

// replyBatch collects responses until Flush. Several goroutines may add responses at the same time. One of them may
// hold the raft lock, so a goroutine that holds mu must not propose (docs/internals/locks.md).
type replyBatch struct {
	mu      lockorder.Mutex[lockorder.Responses]
	replies grpcserver.Replies
}

// reply adds a response that is not a source.
func (l *replyBatch) reply(c *grpcserver.Call, r caller.Response) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.Frame == nil {
		l.replies.Reply(c, r.Bytes)
	} else {
		l.replies.ReplyBuffer(c, r.Frame.Buffer())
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

// exchange carries the request of a hot call and its response. It is a remoteCall or a *localCall. See grpcserver.Call
// for the exported methods.
type exchange interface {
	Context() context.Context
	Message() []byte
	Account() grpcserver.Account
	Peer() *peer.Peer
	SetReadOnly()
	Charge(bytes int)
	SetTrailer(metadata.MD)
	Fail(err error)
	ReplyFrom(size int, src caller.RangeSource, onStart func()) error
	// reply responds with a response that is not a source.
	reply(r caller.Response)
}

// remoteCall is the exchange of a call from the network.
type remoteCall struct{ *grpcserver.Call }

func (c remoteCall) ReplyFrom(size int, src caller.RangeSource, onStart func()) error {
	return c.Call.ReplyFrom(size, src, onStart)
}

func (c remoteCall) reply(r caller.Response) {
	if r.Frame == nil {
		c.Reply(r.Bytes)
	} else {
		c.ReplyBuffer(r.Frame.Buffer())
	}
}

// call is a hot call. It is also the Completion of a pending request. The call of a grpcserver.Call is attached to that
// Call and reused with it.
type call struct {
	exchange
	remote   *grpcserver.Call // nil for a local call, which is never pending and never lacks a goroutine
	pending  *pendingRequest  // allocated once
	hot      *hotMethods
	method   *hotMethod
	trace    Trace
	admitted bool      // the call has passed the gate
	started  time.Time // according to the observer's clock
	arrived  time.Time
	agreed   time.Time // see caller.Timed
	kept     []byte    // the encoded request, or nil if Message still holds it
	kind     traffic.Kind
	account  *traffic.Conn // nil if traffic is not counted
}

// pendingRequest lets a client abandon its pending request. It is not part of the call, because the handler sets
// the ID while another goroutine may already be responding.
type pendingRequest struct {
	id      uint64
	abandon func(cause error)
}

// callOf returns the call that is attached to c.
func (h *hotMethods) callOf(c *grpcserver.Call, m *hotMethod) *call {
	x, ok := c.Attached().(*call)
	if !ok || x.hot != h {
		p := new(pendingRequest)
		p.abandon = func(cause error) { h.kv.Abandon(p.id, cause) }
		x = &call{pending: p}
		c.Attach(x)
	}
	*x = call{exchange: remoteCall{c}, remote: c, pending: x.pending, hot: h, method: m, kind: m.kind}
	return x
}

// begin records the arrival of a call.
func (x *call) begin() {
	x.hot.gate.observer.BytesReceived(len(x.Message()))
	x.trace = x.hot.gate.trace(x.Context, x.method.name)
}

// run serves a call. If c has no context, it may arrange to be called a second time with one.
func (x *call) run(c caller.Call) {
	m := x.method // x may be reused once the response is sent
	s := m.scratch.Get().(*scratch)
	defer m.recycle(s)
	s.call = c
	s.call.Scratch = s.out
	decoded, err := x.reserveDecoded(&s.call)
	if decoded != nil { // also after an error
		defer decoded.Close()
	}
	var resp caller.Response
	if err == nil {
		if !x.admit(s.request, s.call.Client) {
			return
		}
		resp, err = m.serve(&s.call, s.request)
	}
	switch {
	case s.call.Pending != 0:
		x.pending.id = s.call.Pending
		x.remote.OnAbandon(x.pending.abandon)
	case errors.Is(err, caller.ErrWouldBlock):
		x.runOnGoroutine(s.call)
	case !x.admitted: // the call ended while it waited for memory
		x.failEarly(toStatus(err).Err())
	default:
		x.respond(nil, resp, err)
	}
}

// runOnGoroutine repeats a call that would have blocked, with a copy of the request.
func (x *call) runOnGoroutine(first caller.Call) {
	x.kept = append([]byte{}, x.Message()...)
	x.remote.Go(func(ctx context.Context) { x.run(first.WithContext(caller.WithTimed(ctx, x))) })
}

// reserveDecoded reserves the memory for the decoded form of a transaction, which can be 60 times larger than the
// request. On a connection's reader it reserves nothing, because the decoded form is dropped at once, but it
// returns caller.ErrWouldBlock for a long transaction. The reservation may be nil.
func (x *call) reserveDecoded(c *caller.Call) (*memory.Reservation, error) {
	switch {
	case x.kind != traffic.Txn:
		return nil, nil
	case !c.MayBlock() && wire.IsLongTxn(x.raw()):
		return nil, caller.ErrWouldBlock
	case !c.MayBlock():
		return nil, nil
	}
	bytes := wire.DecodedTxnBytes(x.raw())
	if bytes <= caller.SmallResponse {
		return nil, nil
	}
	var r *memory.Reservation
	c.Context, r = caller.WithReservation(c.Context, memory.Requests)
	return r, caller.Hold(c.Context, bytes)
}

// admit decodes the request into r and, unless it has done so before, checks the call at the gate. If it returns false,
// it has already responded with an error.
func (x *call) admit(r wireRequest, from caller.Client) bool {
	if err := x.hot.unmarshal(r, x.raw()); err != nil {
		x.failEarly(unaryDecodeError(err))
		return false
	}
	if x.admitted {
		return true
	}
	x.trace.Request(r)
	x.arrived = x.hot.slow.Clock.Now()
	if _, err := x.hot.gate.admit(from, Unary, r, x.hot.gate.learnerServes(r)); err != nil {
		x.log(func(req any) callStats { return measure(req, nil) })
		x.failEarly(toStatus(err).Err())
		return false
	}
	x.admitted = true
	x.account = x.hot.gate.account(x.Account(), from)
	x.started = x.method.observer.Started()
	x.method.observer.Received()
	x.classify(r)
	return true
}

// classify tells the transport whether a request is safe to retry, and whether it costs more than its length suggests.
func (x *call) classify(r wireRequest) {
	switch r := r.(type) {
	case *wire.RangeRequest:
		x.SetReadOnly()
		if len(r.RangeEnd) > 0 {
			x.kind = traffic.List
		}
	case *wire.PutRequest:
		if r.IgnoreValue {
			x.Charge(x.hot.kv.PutReads(r))
		}
	case *wire.TxnRequest:
		if state.IsReadOnly(r) {
			x.SetReadOnly()
		}
		if n := x.hot.kv.TxnReads(r); n > 0 {
			x.Charge(n)
		}
	}
}

// failEarly ends a call that has not passed the gate, and that the method's observer therefore does not count.
func (x *call) failEarly(status error) {
	x.kept = nil
	x.trace.End(status)
	x.Fail(status)
}

// Keep implements caller.Completion.
func (x *call) Keep(raw []byte) { x.kept = raw }

// Respond implements caller.Completion.
func (x *call) Respond(r caller.Response, err error) { x.respond(&x.hot.replies, r, err) }

// Flusher implements caller.Completion.
func (x *call) Flusher() caller.Flusher { return &x.hot.replies }

// reasonTrailer is the trailer that says why package admission rejected a call.
const reasonTrailer = "keelson-reason"

// respond ends the call. If l is not nil, a response that is not a source is sent by l's next Flush. Work that grows
// with the response is done before l is locked, because all pending calls share l.
func (x *call) respond(l *replyBatch, r caller.Response, err error) {
	var msg []byte
	switch {
	case err != nil:
	case r.Source != nil:
		x.respondFrom(r.Source)
		return
	default:
		msg = r.Encoded()
	}
	measured := func(req any) callStats { return measure(req, msg) }
	took := x.log(measured)
	x.count(l, len(msg), x.found(msg), took)
	x.keepSlow(measured, took, 0)
	x.kept = nil
	if err != nil {
		x.fail(l, err)
		return
	}
	x.trace.Response(msg)
	x.sent(len(msg))
	if l == nil {
		x.reply(r)
	} else {
		l.reply(x.remote, r)
	}
}

// fail counts a call as failed and sends its status.
func (x *call) fail(l *replyBatch, err error) {
	if why, ok := errors.AsType[*admission.Rejection](err); ok {
		x.SetTrailer(metadata.Pairs(reasonTrailer, why.Text))
	}
	st := toStatus(err)
	err = st.Err()
	x.method.observer.Handled(st.Code(), x.started)
	x.trace.End(err)
	if l == nil {
		x.Fail(err)
	} else {
		l.fail(x.remote, err)
	}
}

// sent counts a successful response of the given size.
func (x *call) sent(bytes int) {
	x.method.observer.Sent()
	x.method.observer.Handled(codes.OK, x.started)
	x.hot.gate.observer.BytesSent(bytes)
	x.trace.End(nil)
}

// respondFrom sends a source. The call's logged duration ends when sending of the response begins.
func (x *call) respondFrom(src caller.RangeSource) {
	size, count := src.Size(), src.Count()
	after := *x // x is reused once the response is sent, so keep a copy of this call's fields
	measured := func(req any) callStats {
		st := measure(req, nil)
		st.responseSize, st.responseCount = size, count
		return st
	}
	var took time.Duration
	err := x.ReplyFrom(size, src, func() {
		took = x.log(measured)
		x.count(nil, size, count, took)
		x.kept = nil
		x.sent(size)
	})
	if err != nil {
		x.respond(nil, caller.Response{}, err)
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
			line.Write(slow.fields(x.Peer().Addr, x.arrived, took, x.method.name, measured(x.request()))...)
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
	r := x.method.newRequest()
	if err := x.hot.unmarshal(r, x.raw()); err != nil {
		return nil
	}
	return r
}
