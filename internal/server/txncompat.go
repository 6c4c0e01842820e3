package server

import (
	"errors"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
)

// mayFailOnlyHere reports whether etcd 3.5 or 3.6 members could execute a transaction that we reject. Unless
// they proposed the transaction, they drop its ranges before applying it, and so do not notice that a range's
// revision is compacted or in the future.
func (s *Server) mayFailOnlyHere(r *wire.TxnRequest) bool {
	return state.ReadsAtRevision(r) && s.Versions.Before37()
}

// checkRevisions keeps a transaction that matches mayFailOnlyHere out of the raft log if it would fail now. A
// compaction that is committed between this check and the transaction can still make the members disagree.
func (s *Server) checkRevisions(c *caller.Call, r *wire.TxnRequest) error {
	if !s.mayFailOnlyHere(r) {
		return nil
	}
	if !c.MayBlock() {
		return caller.ErrWouldBlock
	}
	if err := s.Linearize(c.Context); err != nil {
		return err
	}
	who, err := s.callers.OfCall(c)
	if err != nil {
		return err
	}
	if err := s.cfg.Machine.Authorize(who, wire.KindTxn, r.Raw); err != nil {
		return err
	}
	v := s.kv.View()
	defer v.Release()
	err = s.cfg.Machine.CheckTxn(v, r)
	if errors.Is(err, errs.ErrCompacted) || errors.Is(err, errs.ErrFutureRev) {
		return err
	}
	return nil // all members find any other error when they apply the entry
}
