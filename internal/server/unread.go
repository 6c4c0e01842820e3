package server

import (
	"context"
	"time"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// Large answers, and those beyond some MB of a batch, are not read while their entry is applied
// (state.Unread), but afterwards from the view of their batch, each on a goroutine of its own:
//
//	apply goroutine                          goroutine
//	---------------                          ---------
//	Machine.Apply, the waiter stays
//	publish, pin the view -----------------> add up the size; refuse if too large
//	                                         read when the client has room for it
//	                                         release the view
//
// Until the size is known the wait can end: the client goes away, or the request times out.

// unread is such an answer.
type unread struct {
	id     uint64
	at     span
	header wire.ResponseHeader
	answer *state.Unread
}

// answerUnread starts the goroutines for the unread answers of a batch that is published.
func (s *Server) answerUnread() {
	for i, u := range s.unread {
		s.unread[i] = unread{}
		v := s.kv.View()
		if !s.life.Go("unread", func() { s.readUnread(u, v) }) {
			v.Release() // the stop answers it
		}
	}
	s.unread = s.unread[:0]
}

// readUnread reads an answer and releases v.
func (s *Server) readUnread(u unread, v *mvcc.View) {
	ctx, cancel := context.WithCancel(s.life.Context())
	defer cancel()
	from, ok := s.waiters.making(u.id, cancel)
	if !ok {
		v.Release()
		return
	}
	src, err := s.source(ctx, reader{from: from, begun: true}, v, u.answer, u.header)
	out := outcome{src: src, err: err, at: u.at}
	if w := s.waiters.made(u.id, out); w != nil {
		s.finish(w, out, s.cfg.Clock.Now()).Flush()
	}
}

// source returns the source of an unread answer. Closing it releases v; after an error v is
// released already.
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
	if held.reader, err = s.beginRead(rd, keys); err == nil {
		held.giveBack, err = s.unreadBytes.acquire(ctx, rd.from.Addr(), u.Holds())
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
		if src, err = s.source(ctx, reader{from: originOf(ctx, who)}, v, a.Unread, h); err == nil {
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

// readTxnNow is readTxn for a small transaction. The answer is appended to dst. ok is false,
// and nothing has happened, if the answer is not small.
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
	if end.Sub(arrived) > min(traceLimit, s.cfg.SlowApply) {
		s.slowReadTxn(r, span{arrived, end}, start, size, err)
	}
}
