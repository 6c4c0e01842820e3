package rpc

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base"
	"keelson/internal/errs"
	"keelson/internal/traffic"
	"keelson/internal/transport"
	"keelson/internal/wire"
)

// Limits of one LeaseKeepAlive stream: renewals that wait, and bytes of responses that the client
// has not read. A stream that exceeds them ends.
const (
	maxRenewalsWaiting = 16 << 10
	maxKeepAliveQueued = 4 << 20
)

// keepAlives serves LeaseKeepAlive. The connection's reader answers a renewal at once if it can.
// Otherwise a goroutine answers this renewal and the ones after it, in order, until none waits.
type keepAlives struct {
	gate     *gate
	lease    Lease
	observer MethodObserver
}

func newKeepAlives(g *gate, l Lease) *keepAlives {
	return &keepAlives{gate: g, lease: l, observer: g.observer.Method("etcdserverpb.Lease", "LeaseKeepAlive", BidiStream)}
}

// keepAliveStream is one stream.
type keepAliveStream struct {
	*keepAlives
	stream  *transport.Stream
	ctx     context.Context
	end     func()      // of admitStream
	stop    func() bool // stops the AfterFunc of ctx
	handle  func(codes.Code)
	trace   Trace
	account *traffic.Conn
	req     wire.LeaseKeepAliveRequest // used by the reader

	mu         sync.Mutex
	waiting    []base.LeaseID
	running    bool // catchUp runs
	halfClosed bool
	broken     error          // an invalid request came; sent after the responses to those before it
	ended      *status.Status // what Finish was called with
	buf        []byte
}

func (s *keepAlives) open(stream *transport.Stream) (transport.StreamHandler, error) {
	trace := s.gate.trace(stream.Context, stream.Method())
	ctx, end, err := s.gate.admitStream(stream.Context(), stream, BidiStream, false)
	if err != nil {
		err = toStatus(err).Err()
		trace.End(err)
		return nil, err
	}
	started := s.observer.Started()
	k := &keepAliveStream{keepAlives: s, stream: stream, ctx: ctx, end: end, trace: trace, account: s.gate.account(stream.Account(), stream)}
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

// Message implements transport.StreamHandler.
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
		header := k.gate.info.Header() // it shows the revision before the renewal
		if ttl, ok, err := k.lease.RenewNow(k.stream, req.ID); ok {
			k.sendLocked(header, req.ID, ttl, err)
			return
		}
		k.running = true
		go k.catchUp()
	}
	if len(k.waiting) >= maxRenewalsWaiting {
		k.finishLocked(status.Error(codes.ResourceExhausted, "etcdserver: too many lease renewals wait for an answer"))
		return
	}
	k.waiting = append(k.waiting, req.ID)
}

// catchUp answers the renewals that wait.
func (k *keepAliveStream) catchUp() {
	for {
		k.mu.Lock()
		if len(k.waiting) == 0 || k.ended != nil {
			k.running, k.waiting = false, nil
			if k.halfClosed || k.broken != nil {
				k.finishLocked(k.broken)
			}
			k.mu.Unlock()
			return
		}
		id := k.waiting[0]
		k.waiting = k.waiting[1:]
		k.mu.Unlock()
		header := k.gate.info.Header()
		ttl, err := k.lease.LeaseRenew(k.ctx, id)
		k.mu.Lock()
		k.sendLocked(header, id, ttl, err)
		k.mu.Unlock()
	}
}

// sendLocked answers one renewal, or ends the stream with its error.
func (k *keepAliveStream) sendLocked(h wire.ResponseHeader, id base.LeaseID, ttl int64, err error) {
	if errors.Is(err, errs.ErrLeaseNotFound) {
		ttl, err = 0, nil
	}
	switch {
	case err != nil:
		k.finishLocked(err)
	case k.ended != nil:
	case k.stream.Queued() > maxKeepAliveQueued:
		k.finishLocked(status.Error(codes.ResourceExhausted, "etcdserver: answers to lease renewals are not read"))
	default:
		k.buf = wire.AppendLeaseKeepAliveResponse(k.buf[:0], h, id, ttl)
		k.trace.Answer(k.buf)
		if k.stream.Send(k.buf) == nil {
			k.observer.Sent()
			k.gate.observer.BytesSent(len(k.buf))
		}
	}
}

// HalfClosed implements transport.StreamHandler.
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

// Done implements transport.StreamHandler.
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
