package readsvc

import (
	"context"
	"time"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/server/slowlog"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// A transaction is read inline if it has at most smallTxn operations and smallTxnBytes of key-value pairs.
const (
	smallTxn      = 16
	smallTxnBytes = 64 << 10
)

// isSmallTxn reports whether a read-only transaction touches only a few single keys.
func isSmallTxn(r *wire.TxnRequest) bool {
	if len(r.Compare) > smallTxn || len(r.Success) > smallTxn || len(r.Failure) > smallTxn {
		return false
	}
	for i := range r.Compare {
		if !r.Compare[i].Range().IsSingle() {
			return false
		}
	}
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			if !ops[i].Range.Range().IsSingle() {
				return false
			}
		}
	}
	return true
}

// Txn executes a transaction for which state.IsReadOnly is true. It never leaves the call pending.
func (s *Service) Txn(c *caller.Call, r *wire.TxnRequest) (caller.Response, error) {
	c.Large = c.Large || !isSmallTxn(r)
	if c.Large && !c.MayBlock() {
		return caller.Response{}, caller.ErrWouldBlock
	}
	rd := s.newRead(c)
	rd.txn = r
	if err := s.admit(&rd); err != nil {
		return caller.Response{}, err
	}
	v, err := s.cfg.Store.ViewFor(rd.who)
	if err != nil {
		return caller.Response{}, err
	}
	if c.Large && !state.IsLight(r) {
		if err := state.CheckWork(c.Context, v, r, s.cfg.MaxTxnWork); err != nil {
			v.Release()
			return caller.Response{}, s.readError(err)
		}
	}
	return s.readTxn(&rd, v)
}

// readTxn responds to a transaction that has been admitted. It takes over v.
func (s *Service) readTxn(rd *read, v *mvcc.View) (resp caller.Response, err error) {
	c := rd.call
	ctx, atOnce := context.Background(), caller.SmallResponse
	if c.MayBlock() {
		ctx = c.Context
	}
	if !c.Large && rd.mayBuild(smallTxnBytes) {
		atOnce = smallTxnBytes
	}
	h := s.cfg.Header(v.Revision())
	result, done, err := s.cfg.Store.ReadTxn(ctx, v, rd.txn, atOnce)
	switch {
	case err != nil:
		v.Release()
		err = s.readError(err)
	case result.Unread == nil:
		c.Scratch = wire.AppendTxnResponse(c.Scratch[:0], h, result.Succeeded, result.Responses)
		resp.Bytes = c.Scratch
		v.Release()
	case c.MayBlock():
		resp, err = s.unreadSource(ctx, slotUser{from: rd.from}, v, result.Unread, h)
	default:
		v.Release()
		c.Large = true
		return resp, caller.ErrWouldBlock
	}
	s.txnDone(rd, s.cfg.Clock.Now(), done, resp.Size(), err)
	return resp, err
}

// txnDone reports a transaction to the metrics and, if it was slow, to the log.
func (s *Service) txnDone(rd *read, end time.Time, done state.Operations, size int, err error) {
	s.cfg.Metrics.Operation(0, 0, done.Txns, done.Ranges, 0)
	s.cfg.Metrics.Request("ReadonlyTxn", end.Sub(rd.agreed), err == nil)
	if s.cfg.Slow.IsSlow(end.Sub(rd.arrived)) {
		s.cfg.Slow.ReadTxn(rd.txn, slowlog.Steps{Arrived: rd.arrived, Agreed: rd.agreed, Ended: end}, size, err)
	}
}
