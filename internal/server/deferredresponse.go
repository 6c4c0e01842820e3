package server

import (
	"context"
	"time"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/server/slowlog"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// Large responses, and all responses beyond the first few MB of a batch, are not read while their entry is applied
// (see state.Unread). Each such response is read afterward on its own goroutine, from the batch's view:
//
//	apply goroutine                          goroutine
//	---------------                          ---------
//	Machine.Apply; the waiter stays
//	publish, pin the view -----------------> add up the size; reject if too large
//	                                         read once the client's budget allows
//	                                         release the view
//
// Until the size is known, the wait can still end because the client goes away or the request times out.

// deferredResponse is a response that is read after its batch is published.
type deferredResponse struct {
	id     uint64
	at     span
	header wire.ResponseHeader
	body   *state.Unread
}

// respondDeferred starts a goroutine for each deferred response of the batch that was just published.
func (s *Server) respondDeferred() {
	for i, u := range s.deferred {
		s.deferred[i] = deferredResponse{}
		v := s.kv.View()
		if !s.life.Go("unread", func() { s.readDeferred(u, v) }) {
			v.Release() // Stop responds to the request
		}
	}
	s.deferred = s.deferred[:0]
}

// readDeferred reads a deferred response and releases v.
func (s *Server) readDeferred(u deferredResponse, v *mvcc.View) {
	ctx, cancel := context.WithCancel(s.life.Context())
	defer cancel()
	from, ok := s.waiters.setCancel(u.id, cancel)
	if !ok {
		v.Release()
		return
	}
	src, err := s.source(ctx, reader{from: from, begun: true}, v, u.body, u.header)
	out := outcome{src: src, err: err, at: u.at}
	if w := s.waiters.deliver(u.id, out); w != nil {
		s.finish(w, out, s.cfg.Clock.Now()).Flush()
	}
}

// source returns the source of a deferred response. Closing the source releases v. If this method returns an error,
// it has already released v.
func (s *Server) source(
	ctx context.Context,
	rd reader,
	v *mvcc.View,
	u *state.Unread,
	h wire.ResponseHeader,
) (_ *rangeSource, err error) {
	var keys int
	rd.key, keys = u.Extent()
	held := heldView{View: v}
	held.reader, err = s.beginRead(rd, keys)
	if err == nil {
		held.giveBack, err = s.responseBytes.acquire(ctx, rd.from.Addr(), u.Holds())
	}
	if err != nil {
		v.Release()
		return nil, err
	}
	queued := &queuedView{s, held, ctx}
	if rd.begun && keys > smallRange {
		var cancel context.CancelFunc
		queued.wait, _, cancel = lifecycle.WithStallLimit(ctx, s.cfg.Clock, appliedWait)
		defer cancel()
	}
	r, err := u.Reader(ctx, queued, h)
	if err != nil {
		held.Release()
		return nil, s.readError(err)
	}
	return s.sourceOf(r, u.Deleted(), held)
}

// readTxn executes a transaction that only reads.
func (s *Server) readTxn(ctx context.Context, r *wire.TxnRequest) (out outcome, err error) {
	arrived := s.cfg.Clock.Now()
	if !state.IsSerializable(r) {
		if err := s.Linearize(ctx); err != nil {
			return out, err
		}
	}
	who, err := s.callers.Of(ctx)
	if err == nil {
		err = s.cfg.Machine.MayTxn(who, r)
	}
	if err == nil {
		err = s.checkWork(ctx, r)
	}
	if err != nil {
		return out, err
	}
	start := s.cfg.Clock.Now()
	v := s.kv.View()
	h := s.header(v.Revision())
	a, done, err := s.cfg.Machine.ReadTxn(ctx, v, r, smallMessage)
	var src *rangeSource
	size := len(a.Responses)
	switch {
	case err != nil:
		v.Release()
		err = s.readError(err)
	case a.Unread == nil:
		v.Release()
	default:
		src, err = s.source(ctx, reader{from: originOf(ctx, who)}, v, a.Unread, h)
		if err == nil {
			size = src.Size()
		}
	}
	s.txnRead(r, arrived, start, done, size, err)
	if err == nil {
		err = who.CheckStill(s.cfg.Machine.Auth)
	}
	switch {
	case src == nil:
		if err == nil {
			out.frame = wire.NewTxnResponse(h, a.Succeeded, a.Responses)
		}
	case err != nil:
		src.Close()
	default:
		out.src = src
	}
	return out, err
}

// readTxnNow is readTxn for a small transaction. The response is appended to dst. If the response is not
// small, ok is false and the call has no effect.
func (s *Server) readTxnNow(who auth.Caller, r *wire.TxnRequest, dst []byte) (msg []byte, ok bool, err error) {
	if err := s.cfg.Machine.MayTxn(who, r); err != nil {
		return dst, true, err
	}
	start := s.cfg.Clock.Now()
	v := s.kv.View()
	defer v.Release()
	a, done, err := s.cfg.Machine.ReadTxn(context.Background(), v, r, txnNowBytes)
	if a.Unread != nil {
		return dst, false, nil
	}
	if err != nil {
		err = s.readError(err)
	}
	s.txnRead(r, start, start, done, len(a.Responses), err)
	if err == nil {
		err = who.CheckStill(s.cfg.Machine.Auth)
	}
	if err != nil {
		return dst, true, err
	}
	return wire.AppendTxnResponse(dst, s.header(v.Revision()), a.Succeeded, a.Responses), true, nil
}

// txnRead reports a transaction that only reads to the metrics and, if it was slow, to the log.
func (s *Server) txnRead(r *wire.TxnRequest, arrived, start time.Time, done state.Operations, size int, err error) {
	end := s.cfg.Clock.Now()
	s.cfg.Metrics.Operation(0, 0, done.Txns, done.Ranges, 0)
	s.cfg.Metrics.Request("ReadonlyTxn", end.Sub(start), err == nil)
	if s.slow.IsSlow(end.Sub(arrived)) {
		s.slow.ReadTxn(r, slowlog.Steps{Arrived: arrived, Agreed: start, Ended: end}, size, err)
	}
}
