package rpc

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lockorder"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/telemetry/traffic"
)

const (
	// maxRenewalsWaiting is the backlog at which the client gets no more flow-control window. It can
	// still use up the window that it has.
	maxRenewalsWaiting = 2 << 10
	// renewalBytes is the memory for a waiting renewal. It is twice the size of a lease ID, to cover the spare capacity
	// of the backlog and the request to the leader.
	renewalBytes = 16
)

// keepAlives serves LeaseKeepAlive. The connection's reader responds to a renewal at once if it can.
// Otherwise a goroutine takes over until no renewal is left. It passes on all waiting renewals
// together, so that they share a round trip to the leader, and responds in the order of the requests.
//
// Leases must not expire because memory is short, so renewals are charged but never wait for memory. The exception is
// a client that is under pressure and has not read its earlier responses.
type keepAlives struct {
	gate     *gate
	lease    Lease
	observer MethodObserver
}

func newKeepAlives(g *gate, l Lease) *keepAlives {
	return &keepAlives{gate: g, lease: l, observer: g.observer.Method("etcdserverpb.Lease", "LeaseKeepAlive", BidiStream)}
}

// keepAliveStream is the state of one LeaseKeepAlive stream.
type keepAliveStream struct {
	*keepAlives
	stream  duplex
	ctx     context.Context
	end     func()      // returned by admitStream
	stop    func() bool // stops the AfterFunc of ctx
	handle  func(codes.Code)
	trace   Trace
	account *traffic.Conn
	memory  *memory.Account
	req     wire.LeaseKeepAliveRequest // used by the reader

	mu         lockorder.Mutex[lockorder.KeepAlive]
	waiting    []base.LeaseID
	running    bool // the catchUp goroutine is running
	halfClosed bool
	broken     error          // error for an invalid request; sent after the responses to earlier requests
	ended      *status.Status // what Finish was called with
	buf        []byte
}

func (s *keepAlives) open(stream duplex) (grpcserver.StreamHandler, error) {
	trace := s.gate.trace(stream.Context, stream.Method())
	ctx, end, err := s.gate.admitStream(stream.Context(), stream, BidiStream, false)
	if err != nil {
		err = toStatus(err).Err()
		trace.End(err)
		return nil, err
	}
	stream.KeepWindow()
	started := s.observer.Started()
	k := &keepAliveStream{
		keepAlives: s,
		stream:     stream,
		ctx:        ctx,
		end:        end,
		trace:      trace,
		memory:     stream.Memory(),
		account:    s.gate.account(stream.Account(), stream),
	}
	k.handle = func(c codes.Code) { s.observer.Handled(c, started) }
	k.stop = context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); errors.Is(cause, errs.ErrNoLeader) {
			k.mu.Lock()
			defer k.mu.Unlock()
			k.finishLocked(cause)
		}
	})
	return k, nil
}

// Message implements grpcserver.StreamHandler.
func (k *keepAliveStream) Message(b []byte) {
	k.gate.observer.BytesReceived(len(b))
	req := &k.req
	*req = wire.LeaseKeepAliveRequest{}
	err := req.UnmarshalWire(b)
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case k.ended != nil, k.broken != nil:
		return
	case err != nil:
		k.gate.observer.StreamFailed("receive", "lease-keepalive")
		k.broken = status.Error(codes.Internal, "grpc: failed to unmarshal the received message: "+err.Error())
		if !k.running {
			k.finishLocked(k.broken)
		}
		return
	}
	k.observer.Received()
	k.trace.Request(req)
	k.account.Count(traffic.Request{Kind: traffic.Lease, Written: len(b), CPU: traffic.Overhead})
	if !k.running {
		if k.renewNowLocked(req.ID) {
			return
		}
		k.running = true
		k.memory.Add(memory.Requests, caller.GoroutineBytes)
		go k.catchUp()
	}
	k.memory.Add(memory.Requests, renewalBytes)
	k.waiting = append(k.waiting, req.ID)
	if len(k.waiting) == maxRenewalsWaiting {
		k.stream.Throttle(true)
	}
}

// renewNowLocked responds to a renewal if that is possible without waiting, and reports whether it did.
func (k *keepAliveStream) renewNowLocked(id base.LeaseID) bool {
	if k.mustAwaitReader() {
		return false
	}
	header := k.gate.info.Header() // the header shows the revision before the renewal
	ttl, ok, err := k.lease.RenewNow(k.stream, id)
	if ok {
		k.sendLocked(header, id, ttl, err)
	}
	return ok
}

// catchUp responds to the waiting renewals.
func (k *keepAliveStream) catchUp() {
	defer k.memory.Add(memory.Requests, -caller.GoroutineBytes)
	for ids := k.takeWaiting(); len(ids) > 0; ids = k.takeWaiting() {
		k.awaitReader()
		header := k.gate.info.Header()
		err := k.lease.LeaseRenewAll(k.ctx, ids, func(id base.LeaseID, ttl int64) {
			k.mu.Lock()
			defer k.mu.Unlock()
			k.sendLocked(header, id, ttl, nil)
		})
		k.memory.Add(memory.Requests, -len(ids)*renewalBytes)
		if err != nil {
			k.mu.Lock()
			k.finishLocked(err)
			k.mu.Unlock()
		}
	}
}

// takeWaiting removes and returns the waiting renewals. If there are none, catchUp must return.
func (k *keepAliveStream) takeWaiting() []base.LeaseID {
	k.mu.Lock()
	defer k.mu.Unlock()
	ids := k.waiting
	k.waiting = nil
	if len(ids) >= maxRenewalsWaiting {
		k.stream.Throttle(false)
	}
	if len(ids) > 0 && k.ended == nil {
		return ids
	}
	k.memory.Add(memory.Requests, -len(ids)*renewalBytes)
	k.running = false
	if k.halfClosed || k.broken != nil {
		k.finishLocked(k.broken)
	}
	return nil
}

// mustAwaitReader reports whether further responses have to wait until the client has read the earlier ones.
func (k *keepAliveStream) mustAwaitReader() bool {
	return k.memory.Pressure() != memory.None && k.stream.Queued() > 0
}

// awaitReader waits for the client to read its responses if that is necessary, or until the stream ends.
func (k *keepAliveStream) awaitReader() {
	if !k.mustAwaitReader() {
		return
	}
	drained := make(chan struct{})
	k.stream.OnDrain(0, func() { close(drained) })
	select {
	case <-drained:
	case <-k.ctx.Done():
	}
}

// sendLocked responds to one renewal, or ends the stream with its error.
func (k *keepAliveStream) sendLocked(h wire.ResponseHeader, id base.LeaseID, ttl int64, err error) {
	if errors.Is(err, errs.ErrLeaseNotFound) {
		ttl, err = 0, nil
	}
	switch {
	case err != nil:
		k.finishLocked(err)
	case k.ended != nil:
	default:
		k.buf = wire.AppendLeaseKeepAliveResponse(k.buf[:0], h, id, ttl)
		k.trace.Response(k.buf)
		if k.stream.Send(k.buf) == nil {
			k.observer.Sent()
			k.gate.observer.BytesSent(len(k.buf))
		}
	}
}

// HalfClosed implements grpcserver.StreamHandler.
func (k *keepAliveStream) HalfClosed() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.halfClosed = true
	if !k.running {
		k.finishLocked(nil)
	}
}

// finishLocked ends the stream. Only the first call has an effect.
func (k *keepAliveStream) finishLocked(err error) {
	if k.ended != nil {
		return
	}
	if cause := context.Cause(k.ctx); err != nil && errors.Is(cause, errs.ErrNoLeader) {
		err = cause
	}
	k.ended = status.New(codes.OK, "")
	if err != nil {
		k.ended = toStatus(err)
	}
	k.stream.Finish(k.ended.Err())
}

// Done implements grpcserver.StreamHandler.
func (k *keepAliveStream) Done(err error) {
	k.stop()
	k.end()
	go k.done(err)
}

// done counts the end of the stream. It needs a goroutine, because Finish may call Done while mu is
// held.
func (k *keepAliveStream) done(err error) {
	k.mu.Lock()
	st := k.ended
	if st == nil {
		st = toStatus(err)
		k.ended = st
	}
	k.mu.Unlock()
	k.trace.End(st.Err())
	k.handle(st.Code())
}
