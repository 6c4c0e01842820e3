package server

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/server/slowlog"
	"keelson/internal/state"
	"keelson/internal/state/auth"
)

// Put stores a key-value pair. A small response is returned as a frame, and a large response as a source that reads
// the values while they are sent. The caller must free the frame or close the source.
func (s *Server) Put(ctx context.Context, r *wire.PutRequest) (*wire.Frame, RangeSource, error) {
	return s.write(ctx, wire.KindPut, r.Raw)
}

// DeleteRange deletes the keys in a range. It returns its response in the same way as Put.
func (s *Server) DeleteRange(ctx context.Context, r *wire.DeleteRangeRequest) (*wire.Frame, RangeSource, error) {
	if err := s.Space.DeletesFit(r.Range()); err != nil {
		return nil, nil, err
	}
	return s.write(ctx, wire.KindDeleteRange, r.Raw)
}

// Txn executes a transaction, through the raft log if it may write and on a view otherwise. It returns its
// response in the same way as Put.
func (s *Server) Txn(ctx context.Context, r *wire.TxnRequest) (*wire.Frame, RangeSource, error) {
	out, err := s.txn(ctx, r)
	out.err = err
	return out.made()
}

func (s *Server) txn(ctx context.Context, r *wire.TxnRequest) (outcome, error) {
	if state.IsReadOnly(r) {
		return s.readTxn(ctx, r)
	}
	if err := s.checkWork(ctx, r); err != nil {
		return outcome{}, err
	}
	if s.mayFailOnlyHere(r) {
		if err := s.checkRevisions(ctx, r); err != nil {
			return outcome{}, err
		}
	}
	if err := s.Space.TxnFits(r); err != nil {
		return outcome{}, err
	}
	return s.propose(ctx, 0, wire.KindTxn, r.Raw)
}

// Compact discards history below a revision. If r.Physical is set, it returns only once this member has
// removed the history, however long that takes.
func (s *Server) Compact(ctx context.Context, r *wire.CompactionRequest) (*wire.Frame, error) {
	if err := s.callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	f, _, err := s.write(ctx, wire.KindCompaction, r.Raw)
	if r.Physical && (err == nil || errors.Is(err, errs.ErrCompacted)) {
		if werr := s.compactor.Await(ctx); werr != nil {
			if f != nil {
				f.Free()
			}
			return nil, werr
		}
	}
	return f, err
}

// write proposes a request whose response is encoded when the request is applied.
func (s *Server) write(ctx context.Context, kind wire.Kind, body []byte) (*wire.Frame, RangeSource, error) {
	out, err := s.propose(ctx, 0, kind, body)
	out.err = err
	return out.made()
}

// propose proposes a request and waits until it is applied. The body argument is the encoded request, which is
// copied. If the term is not 0, the request is proposed only while this member is the leader in that term.
func (s *Server) propose(ctx context.Context, term base.Term, kind wire.Kind, body []byte) (outcome, error) {
	start := s.cfg.Clock.Now()
	err := s.admit(kind)
	var who auth.Caller
	if err == nil {
		who, err = s.proposer(ctx, kind, body, term)
	}
	var w *waiter
	if err == nil {
		w, err = s.enqueue(s.ids.next(), who, originOf(ctx, who), term, kind, body, nil, start)
	}
	if err != nil {
		s.took(kind, start, s.cfg.Clock.Now(), err)
		return outcome{}, err
	}
	s.rep.Submit()
	out, received := s.await(ctx, w)
	now := s.cfg.Clock.Now()
	s.ended(w, &out, now)
	caller.Agreed(ctx, cmp.Or(out.at.from, now))
	if received {
		s.waiters.reuse(w)
	}
	return out, out.err
}

// enqueue wraps a request in an entry, registers its waiter, and queues the proposal for the replica's next
// Submit. If a Completion is given, the waiter may already have received its response and been reused by the time
// enqueue returns.
func (s *Server) enqueue(
	id uint64,
	who auth.Caller,
	from admission.Origin,
	term base.Term,
	kind wire.Kind,
	body []byte,
	to Completion,
	start time.Time,
) (*waiter, error) {
	h := wire.RequestHeader{ID: id, Username: who.Name(), AuthRevision: who.Revision()}
	size := wire.SizeRaftRequest(h, kind, len(body))
	var err error
	// A member's attributes never come from a client, and may carry a state.Claim that Portable would drop.
	if kind != wire.KindClusterMemberAttrSet {
		if size > s.cfg.MaxRequestBytes {
			return nil, errs.ErrRequestTooLarge
		}
		if err := s.Limits.ChargeWrite(from, kind, body); err != nil {
			return nil, err
		}
		if body, err = wire.Portable(kind, body); err != nil {
			return nil, err
		}
	}
	s.largest.add(size)
	w := s.waiters.new()
	w.id, w.kind, w.start, w.from, w.to, w.rep = id, kind, start, from, to, s.rep
	w.prop.Term, w.prop.Data = term, wire.AppendRaftRequest(slices.Grow(w.prop.Data, size), h, kind, body)
	kept := wire.BodyOf(w.prop.Data, kind, len(body))
	if to != nil {
		to.Keep(kept)
	}
	s.setTicket(w, kept)
	s.waiters.put(w)
	s.cfg.Metrics.ProposalPending(1)
	err = s.queue(w)
	if err != nil && s.waiters.take(id) != nil { // otherwise Stop has already responded
		s.cfg.Metrics.ProposalPending(-1)
		return nil, w.rejection(err)
	}
	return w, nil
}

// proposer returns the user of a request: the user in ctx, or root for decisions that the member makes as the
// leader of a term. A login has no user yet. A request that its user is not permitted to make is rejected
// here, before it enters the raft log.
func (s *Server) proposer(
	ctx context.Context,
	kind wire.Kind,
	body []byte,
	term base.Term,
) (who auth.Caller, err error) {
	switch {
	case kind == wire.KindAuthenticate:
		return who, nil
	case term != 0:
		ctx = caller.AsRoot(ctx)
	}
	who, err = s.callers.Of(ctx)
	if err == nil {
		err = mayPropose(who, kind)
	}
	if err != nil || s.cfg.Machine.Authorize(who, kind, body) == nil {
		return who, err
	}
	// Another member may have acknowledged changes to users, roles or permissions that are not applied here yet.
	if err := s.Linearize(ctx); err != nil {
		return who, err
	}
	who, err = s.callers.Of(ctx)
	if err == nil {
		err = s.cfg.Machine.Authorize(who, kind, body)
	}
	return who, err
}

// mayPropose makes the permission checks that are not made when the entry is applied.
func mayPropose(who auth.Caller, kind wire.Kind) error {
	if state.RulesOf(kind).NeedsUser {
		return who.CheckKnown()
	}
	return nil
}

// admit rejects requests while too many committed entries are waiting to be applied.
func (s *Server) admit(kind wire.Kind) error {
	if !s.cfg.admits(kind, s.rep.Committed(), s.Applied()) {
		return errs.ErrRequestTooManyRequests
	}
	return nil
}

func (c *Config) admits(kind wire.Kind, committed, applied base.Index) bool {
	limit := base.Index(maxApplyLag)
	if c.PriorityRequests && state.RulesOf(kind).Urgent {
		limit = maxPriorityApplyLag
	}
	return committed <= applied+limit
}

// await waits up to the request timeout for the outcome of a proposal. The received result is false
// if the outcome may still arrive.
func (s *Server) await(ctx context.Context, w *waiter) (out outcome, received bool) {
	timeout := s.life.Timer(s.cfg.requestTimeout())
	defer s.life.Release(timeout)
	select {
	case out := <-w.done:
		return out, true
	case <-ctx.Done():
		return outcome{err: s.abandon(w, lifecycle.Cause(ctx))}, false
	case <-timeout.C():
		return outcome{err: s.abandon(w, context.DeadlineExceeded)}, false
	case <-s.life.Done():
		s.waiters.giveUp(w)
		return outcome{err: errs.ErrStopped}, false
	}
}

// abandon stops waiting for a proposal. If it returns a context error, the request was certainly not executed;
// with any other error it may have been.
func (s *Server) abandon(w *waiter, cause error) error {
	s.waiters.giveUp(w)
	return s.givenUp(&w.prop, cause, w.start)
}

// givenUp returns the error for a proposal whose wait has ended.
func (s *Server) givenUp(p *replica.Proposal, cause error, start time.Time) error {
	s.cfg.Metrics.ProposalFailed()
	unproposed := p.Withdraw()
	switch {
	case errors.Is(cause, errs.ErrStopped):
		return errs.ErrStopped
	case errors.Is(cause, context.Canceled) && unproposed:
		return errs.ErrRawCanceled
	case errors.Is(cause, context.Canceled):
		return errs.ErrCanceled
	case unproposed && !s.leader.Known():
		// etcd holds a proposal back only while it has no leader. etcd would already have proposed a write that
		// times out in one of our queues, so such a write gets the usual timeout error.
		return errs.ErrRawDeadline
	}
	return s.leader.TimeoutError(start)
}

// rejected responds to a request whose proposal was rejected.
func (s *Server) rejected(id uint64, err error) {
	if w := s.waiters.take(id); w != nil {
		s.cfg.Metrics.ProposalFailed()
		out := outcome{err: w.rejection(err)}
		if w.to == nil {
			w.done <- out
			return
		}
		s.finish(w, out, s.cfg.Clock.Now()).Flush()
	}
}

func proposalError(err error) error {
	switch {
	case errors.Is(err, replica.ErrBusy):
		return errs.ErrRequestTooManyRequests
	case errors.Is(err, replica.ErrDropped):
		return errs.ErrProposalDropped
	case errors.Is(err, replica.ErrNoSpace):
		return errs.ErrNoSpace
	case errors.Is(err, replica.ErrLastVoter):
		return errs.ErrMemberNotEnoughStarted
	case errors.Is(err, replica.ErrStopped):
		return errs.ErrStopped
	}
	return err
}

// Propose proposes a request that comes from the member itself or is not yet encoded, and waits until it
// is applied.
func (s *Server) Propose(ctx context.Context, kind wire.Kind, m proto.Message) (*state.Result, error) {
	return s.ProposeAsLeader(ctx, 0, kind, m)
}

// ProposeAsLeader is Propose for a decision made as the leader of a term. The request is rejected if this
// member no longer leads in that term. The result is nil for requests whose response is encoded when they are
// applied: put, delete, txn and compaction.
func (s *Server) ProposeAsLeader(
	ctx context.Context,
	term base.Term,
	kind wire.Kind,
	m proto.Message,
) (*state.Result, error) {
	// Keep unknown fields out of the raft log. If they make the request too large, leave them so that it is rejected.
	if r := m.ProtoReflect(); len(r.GetUnknown()) > 0 && proto.Size(m) <= s.cfg.MaxRequestBytes {
		r.SetUnknown(nil)
	}
	body, err := proto.Marshal(m)
	if err != nil {
		return nil, err
	}
	out, err := s.propose(ctx, term, kind, body)
	out.drop()
	return out.res, err
}

// ended reports the end of a proposal to the metrics and, if the proposal was slow, to the log.
func (s *Server) ended(w *waiter, out *outcome, now time.Time) {
	s.cfg.Metrics.ProposalPending(-1)
	if out.at.to.IsZero() && w.hasTicket() {
		s.wakeIf(s.Queues.Leave(&w.ticket, now))
	}
	s.took(w.kind, w.start, now, out.err)
	if now.Sub(w.start) > slowlog.TraceLimit {
		if req, err := wire.ParseRaftRequest(w.prop.Data); err == nil {
			at := slowlog.Steps{Arrived: w.start, Agreed: out.at.from, Executed: out.at.to, Ended: now}
			s.slow.Write(w.kind, req.Body, at)
		}
	}
}

// took reports a request's latency to the metrics and to the pacer of snapshot transfers.
func (s *Server) took(kind wire.Kind, start, now time.Time, err error) {
	s.cfg.Metrics.Request(kind.String(), now.Sub(start), err == nil)
	if err == nil {
		s.CatchUp.ObserveWrite(now, now.Sub(start))
	}
}

// header returns the response header for a revision.
func (s *Server) header(revision int64) wire.ResponseHeader {
	return wire.ResponseHeader{
		ClusterID: uint64(s.cfg.ClusterID), MemberID: uint64(s.cfg.MemberID),
		Revision: revision, RaftTerm: uint64(s.rep.State().Term),
	}
}

func (s *Server) pbHeader(revision int64) *pb.ResponseHeader {
	h := s.header(revision)
	return &pb.ResponseHeader{ClusterId: h.ClusterID, MemberId: h.MemberID, Revision: h.Revision, RaftTerm: h.RaftTerm}
}

// Applied returns the last index that is applied and published.
func (s *Server) Applied() base.Index { return base.Index(s.applied.Load()) }
