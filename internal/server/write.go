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

// The methods for requests take a caller.Call, which describes the ways in which they can end. A pending write is
// not started before the next call of Submit.

// Put stores a key-value pair.
func (s *Server) Put(c *caller.Call, r *wire.PutRequest) (caller.Response, error) {
	out, err := s.propose(c, proposal{kind: wire.KindPut, body: r.Raw, reads: s.PutReads(r)})
	return out.resp, err
}

// DeleteRange deletes the keys in a range.
func (s *Server) DeleteRange(c *caller.Call, r *wire.DeleteRangeRequest) (caller.Response, error) {
	if err := s.Space.DeletesFit(r.Range()); err != nil {
		return caller.Response{}, err
	}
	return s.write(c, wire.KindDeleteRange, r.Raw)
}

// Txn executes a transaction, through the raft log if it may write and on a view otherwise. It may remove the
// compares and operations from r.
func (s *Server) Txn(c *caller.Call, r *wire.TxnRequest) (caller.Response, error) {
	if state.IsReadOnly(r) {
		return s.Reads.Txn(c, r)
	}
	err := s.checkWork(c, r)
	if err == nil {
		err = s.checkRevisions(c, r)
	}
	if err == nil {
		err = s.Space.TxnFits(r)
	}
	if err != nil {
		return caller.Response{}, err
	}
	p := proposal{kind: wire.KindTxn, body: r.Raw, reads: s.TxnReads(r)}
	if wire.IsLongTxn(r.Raw) {
		// The transaction is decoded again when it is applied, and the caller has reserved memory for only one copy.
		*r = wire.TxnRequest{Raw: r.Raw}
	}
	out, err := s.propose(c, p)
	return out.resp, err
}

// LeaseGrant creates a lease.
func (s *Server) LeaseGrant(c *caller.Call, r *wire.LeaseGrantRequest) (caller.Response, error) {
	return s.write(c, wire.KindLeaseGrant, wire.EncodeLeaseGrantRequest(s.Leases.GrantedID(r), r.TTL))
}

// LeaseRevoke ends a lease and deletes its keys.
func (s *Server) LeaseRevoke(c *caller.Call, r *wire.LeaseRevokeRequest) (caller.Response, error) {
	return s.write(c, wire.KindLeaseRevoke, wire.EncodeLeaseRevokeRequest(r.ID))
}

// Compact discards history below a revision. If r.Physical is set, it returns only once this member has
// removed the history, however long that takes.
func (s *Server) Compact(ctx context.Context, r *wire.CompactionRequest) (*wire.Frame, error) {
	if err := s.callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	f, err := caller.Whole(s.write(caller.Blocking(ctx), wire.KindCompaction, r.Raw))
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
func (s *Server) write(c *caller.Call, kind wire.Kind, body []byte) (caller.Response, error) {
	out, err := s.propose(c, proposal{kind: kind, body: body})
	return out.resp, err
}

// proposal is a request for the raft log.
type proposal struct {
	kind wire.Kind
	body []byte // the encoded request, which is copied
	// If term is not 0, the request is proposed only while this member is the leader in that term.
	term base.Term
	// reads is how many bytes of stored values the request is expected to compare or to store again.
	reads int
	// marked means that the member has added an alarm.Mark to the body.
	marked bool
}

// propose proposes a request. If the call may block, propose waits until the request is applied. Otherwise it leaves
// the call pending.
func (s *Server) propose(c *caller.Call, p proposal) (outcome, error) {
	start := s.cfg.Clock.Now()
	w, err := s.enqueue(c, p, start)
	if err != nil && !errors.Is(err, caller.ErrWouldBlock) {
		s.took(p.kind, start, s.cfg.Clock.Now(), err)
	}
	if err != nil || !c.MayBlock() {
		return outcome{}, err
	}
	s.rep.Submit()
	out, received := s.await(c.Context, w)
	now := s.cfg.Clock.Now()
	s.ended(w, &out, now)
	caller.Agreed(c.Context, cmp.Or(out.at.from, now))
	if received {
		s.waiters.reuse(w)
	}
	return out, out.err
}

// enqueue checks a request, wraps it in an entry, registers its waiter, and queues the proposal for the replica's next
// Submit. The waiter of a pending call may already have received its response and been reused by the time enqueue
// returns.
func (s *Server) enqueue(c *caller.Call, p proposal, start time.Time) (*waiter, error) {
	if err := s.admit(p.kind); err != nil {
		return nil, err
	}
	who, err := s.proposer(c, p)
	if err != nil {
		return nil, err
	}
	id, kind, body := s.ids.next(), p.kind, p.body
	from := admission.Origin{Peer: c.Peer(), User: who.Name()}
	h := wire.RequestHeader{ID: id, Username: who.Name(), AuthRevision: who.Revision()}
	size := wire.SizeRaftRequest(h, kind, len(body))
	// A member's attributes never come from a client, and may carry a state.Claim that Portable would drop. The same
	// goes for an alarm with a mark.
	if kind != wire.KindClusterMemberAttrSet && !p.marked {
		if size > s.cfg.MaxRequestBytes {
			return nil, errs.ErrRequestTooLarge
		}
		if err := s.Limits.ChargeWrite(from, kind, body); err != nil {
			return nil, err
		}
		body, err = wire.Portable(kind, body)
		if err != nil {
			return nil, err
		}
	}
	s.largest.add(size)
	w := s.waiters.new()
	w.id, w.kind, w.start, w.from, w.rep = id, kind, start, from, s.rep
	w.ctx, w.memory = c.Context, c.Memory
	w.prop.Term, w.prop.Data = p.term, wire.AppendRaftRequest(slices.Grow(w.prop.Data, size), h, kind, body)
	kept := wire.BodyOf(w.prop.Data, kind, len(body))
	if !c.MayBlock() {
		w.to = c.Completion
		w.to.Keep(kept)
	}
	s.setTicket(w, kept, p.reads)
	s.waiters.put(w)
	s.cfg.Metrics.ProposalPending(1)
	err = s.queue(w)
	if err != nil && s.waiters.take(id) != nil { // otherwise Stop has already responded
		s.cfg.Metrics.ProposalPending(-1)
		return nil, w.rejection(err)
	}
	if !c.MayBlock() {
		c.Pending = id
	}
	return w, nil
}

// proposer returns the user of a request. A login has no user yet. A request that its user is not permitted to make
// is rejected here, before it enters the raft log.
func (s *Server) proposer(c *caller.Call, p proposal) (who auth.Caller, err error) {
	if p.kind == wire.KindAuthenticate {
		return who, nil
	}
	who, err = s.callers.OfCall(c)
	if err == nil {
		err = mayPropose(who, p.kind)
	}
	if err != nil || s.cfg.Machine.Authorize(who, p.kind, p.body) == nil {
		return who, err
	}
	// Another member may have acknowledged changes to users, roles or permissions that are not applied here yet.
	switch {
	case c.MayBlock():
		err = s.Linearize(c.Context)
	case !s.isCurrent():
		err = caller.ErrWouldBlock
	}
	if err == nil {
		who, err = s.callers.OfCall(c)
	}
	if err == nil {
		err = s.cfg.Machine.Authorize(who, p.kind, p.body)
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
	for {
		select {
		case out := <-w.done:
			return out, true
		case <-ctx.Done():
			return outcome{err: s.abandon(w, lifecycle.Cause(ctx))}, false
		case <-timeout.C():
			if !s.waiters.isApplied(w) { // otherwise only the response is missing; see deferredresponse.go
				return outcome{err: s.abandon(w, context.DeadlineExceeded)}, false
			}
		case <-s.life.Done():
			s.waiters.giveUp(w)
			return outcome{err: errs.ErrStopped}, false
		}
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
		s.finishAlone(w, out)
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
// applied: put, delete, txn, compaction, and the grant and revocation of leases.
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
	if term != 0 { // the member decides, not a user
		ctx = caller.AsRoot(ctx)
	}
	out, err := s.propose(caller.Blocking(ctx), proposal{kind: kind, body: body, term: term})
	out.resp.Release()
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
