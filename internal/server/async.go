package server

import (
	"cmp"
	"errors"
	"time"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
)

// Asynchronous requests do not need a waiting goroutine. The method queues the request and returns, and the
// request's Completion receives the response later, together with the rest of its batch. The blocking methods,
// such as Put and Range, do the same work for a goroutine that waits.
//
//	connection's reader       log or apply goroutine
//	-------------------       ----------------------
//	PutAsync  LeaseGrantAsync ...
//	Submit ------------------> apply, publish
//	                           Respond  Respond ...
//	                           Flush of each Flusher
//
// Each request gets exactly one response: its outcome, an error from Abandon, a timeout (see asynctimeout.go), or
// ErrStopped. The goroutine that removes the waiter from the table is the one that responds.

// Aliases for the types of package caller that deliver responses.
type (
	Completion  = caller.Completion
	Flusher     = caller.Flusher
	RangeSource = caller.RangeSource
)

// smallMessage is the size up to which a response is built in a shared buffer. A larger response gets its own
// frame, so that its bytes are not copied again.
const smallMessage = 4 << 10

// PutAsync is the non-blocking form of Put. It does not retain r. If it returns an error, the Completion c gets no
// response. The error auth.ErrAhead means that the request would have to wait, and the caller should use Put
// instead. The returned ID can be passed to Abandon.
func (s *Server) PutAsync(r *wire.PutRequest, c Completion) (id uint64, err error) {
	return s.proposeAsync(wire.KindPut, r.Raw, c)
}

// DeleteRangeAsync is the non-blocking form of DeleteRange. See PutAsync.
func (s *Server) DeleteRangeAsync(r *wire.DeleteRangeRequest, c Completion) (id uint64, err error) {
	if err := s.Space.DeletesFit(r.Range()); err != nil {
		return 0, err
	}
	return s.proposeAsync(wire.KindDeleteRange, r.Raw, c)
}

// TxnAsync is the non-blocking form of Txn for transactions that may write; ok is false for read-only ones. It
// also returns auth.ErrAhead if the transaction's work must be estimated first, in which case the caller
// should use Txn.
func (s *Server) TxnAsync(r *wire.TxnRequest, c Completion) (id uint64, ok bool, err error) {
	if state.IsReadOnly(r) {
		return 0, false, nil
	}
	if !state.IsLight(r) || s.mayFailOnlyHere(r) {
		return 0, true, auth.ErrAhead
	}
	if err := s.Space.TxnFits(r); err != nil {
		return 0, true, err
	}
	id, err = s.proposeAsync(wire.KindTxn, r.Raw, c)
	return id, true, err
}

// LeaseGrantAsync is the non-blocking form of LeaseGrant. See PutAsync.
func (s *Server) LeaseGrantAsync(r *wire.LeaseGrantRequest, c Completion) (id uint64, err error) {
	return s.proposeAsync(wire.KindLeaseGrant, wire.EncodeLeaseGrantRequest(s.Leases.GrantedID(r), r.TTL), c)
}

// LeaseRevokeAsync is the non-blocking form of LeaseRevoke. See PutAsync.
func (s *Server) LeaseRevokeAsync(r *wire.LeaseRevokeRequest, c Completion) (id uint64, err error) {
	return s.proposeAsync(wire.KindLeaseRevoke, wire.EncodeLeaseRevokeRequest(r.ID), c)
}

// Submit starts the queued requests. Call it once after queuing a batch of them.
func (s *Server) Submit() { s.rep.Submit() }

// proposeAsync queues a proposal for the next Submit.
func (s *Server) proposeAsync(kind wire.Kind, body []byte, c Completion) (id uint64, err error) {
	start := s.cfg.Clock.Now()
	who, err := s.proposerNow(kind, body, c)
	if err == nil {
		id = s.ids.next()
		_, err = s.enqueue(id, who, admission.Origin{Peer: c.Peer(), User: who.Name()}, 0, kind, body, c, start)
	}
	if err != nil {
		s.took(kind, start, s.cfg.Clock.Now(), err)
		return 0, err
	}
	return id, nil
}

// proposerNow is the non-blocking equivalent of calling the admit method and then the proposer method.
func (s *Server) proposerNow(kind wire.Kind, body []byte, c Completion) (who auth.Caller, err error) {
	if err := s.admit(kind); err != nil {
		return who, err
	}
	if who, err = s.callers.Now(c); err == nil {
		err = mayPropose(who, kind)
	}
	if err != nil {
		return who, err
	}
	err = s.cfg.Machine.Authorize(who, kind, body)
	if err != nil && !s.linearNow() {
		err = auth.ErrAhead // this member may not have applied a permission grant yet
	}
	return who, err
}

// Abandon stops waiting for an asynchronous request because its client went away (cause is context.Canceled)
// or its deadline passed, and responds with the corresponding error. It does nothing if the request already
// has a response.
func (s *Server) Abandon(id uint64, cause error) {
	w := s.waiters.take(id)
	if w == nil {
		return
	}
	var err error
	if w.read != nil {
		err = lifecycle.ContextError(cause)
	} else {
		err = s.givenUp(&w.prop, cause, w.start)
	}
	s.finish(w, outcome{err: err}, s.cfg.Clock.Now()).Flush()
}

// finish responds to an asynchronous request whose waiter has been removed from the table. The caller must
// flush the returned Flusher. The Completion must not be used afterward.
func (s *Server) finish(w *waiter, out outcome, now time.Time) Flusher {
	if w.read == nil {
		s.ended(w, &out, now)
	}
	if t, ok := w.to.(caller.Timed); ok {
		t.Agreed(cmp.Or(out.at.from, now))
	}
	flusher := w.to.Flusher()
	if out.src != nil {
		w.to.RespondFrom(out.src)
	} else {
		w.to.Respond(out.msg, out.frame, out.err)
	}
	return flusher
}

// flushers is the set of Flushers to flush after a batch. It nearly always has one element.
type flushers []Flusher

func (l *flushers) add(f Flusher) {
	for _, known := range *l {
		if known == f {
			return
		}
	}
	*l = append(*l, f)
}

func (l *flushers) flush() {
	for i, f := range *l {
		f.Flush()
		(*l)[i] = nil
	}
	*l = (*l)[:0]
}

// ReadNow reads a range without blocking, so a connection's reader can call it. The response is appended to
// dst, or returned as a frame if it is large. If the range is not small or needs a read-index round, ok is
// false and the request has only been counted against the limits.
func (s *Server) ReadNow(
	r *wire.RangeRequest,
	c caller.Client,
	dst []byte,
) (msg []byte, large *wire.Frame, ok bool, err error) {
	if err := s.Limits.ChargeRange(c, r); err != nil {
		return dst, nil, true, err
	}
	if !r.Serializable && !s.linearNow() {
		return dst, nil, false, nil
	}
	who, err := s.callers.Now(c)
	if err == nil {
		err = who.CheckRead(r.Range())
	}
	if err != nil { // on ErrAhead the caller falls back to a blocking read, which waits for the login
		return dst, nil, !errors.Is(err, auth.ErrAhead), err
	}
	v := s.kv.View()
	defer v.Release()
	if !s.isSmallRange(r, v) {
		return dst, nil, false, nil
	}
	start := s.cfg.Clock.Now()
	msg, large, how, err := s.readSmall(r, v, dst, sourceBytes, start)
	if errors.Is(err, errNotInline) {
		return dst, nil, false, nil
	}
	if err == nil {
		err = who.CheckStill(s.cfg.Machine.Auth)
	}
	made := outcome{msg: msg[len(dst):], frame: large}
	s.rangeDone(r, start, how, made.size(), err)
	return msg, large, true, err
}

// TxnNow is ReadNow for a transaction that contains only ranges.
func (s *Server) TxnNow(r *wire.TxnRequest, c caller.Client, dst []byte) (msg []byte, ok bool, err error) {
	if err := s.Limits.ChargeReadTxn(c, r); err != nil {
		return dst, true, err
	}
	if !state.IsSerializable(r) && !s.linearNow() || len(r.Compare) > smallTxn || len(r.Success) > smallTxn ||
		len(r.Failure) > smallTxn {
		return dst, false, nil
	}
	for i := range r.Compare {
		if !r.Compare[i].Range().IsSingle() {
			return dst, false, nil
		}
	}
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			if !ops[i].Range.Range().IsSingle() {
				return dst, false, nil
			}
		}
	}
	who, err := s.callers.Now(c)
	if err != nil { // as in ReadNow
		return dst, !errors.Is(err, auth.ErrAhead), err
	}
	return s.readTxnNow(who, r, dst)
}

// A transaction is read inline if it has at most smallTxn operations and txnNowBytes of key-value pairs.
const (
	smallTxn    = 16
	txnNowBytes = 64 << 10
)

// linearNow reports whether the published view contains every acknowledged write. See replica.Alone.
func (s *Server) linearNow() bool {
	switch s.rep.Alone() {
	case replica.Alone:
		return true
	case replica.OnlyVoter:
		return s.Applied() >= s.rep.Committed()
	}
	return false
}

// RangeAsync reads a small linearizable range after the next read-index round. It copies r. ok is false if the
// range may be large, because a large read needs a context so that it can stop when its client goes away.
func (s *Server) RangeAsync(r *wire.RangeRequest, c Completion) (id uint64, ok bool, err error) {
	if r.Serializable || !s.isSmallNow(r) {
		return 0, false, nil
	}
	who, err := s.callers.Now(c)
	if err != nil || who.CheckRead(r.Range()) != nil {
		return 0, false, nil // this member may not have applied a permission grant yet
	}
	kept := append([]byte(nil), r.Raw...)
	rd := &read{who: who}
	if err := rd.req.UnmarshalWire(kept); err != nil {
		return 0, true, err
	}
	c.Keep(kept)
	w := &waiter{
		id:    s.ids.next(),
		to:    c,
		from:  admission.Origin{Peer: c.Peer(), User: who.Name()},
		kind:  wire.KindRange,
		start: s.cfg.Clock.Now(),
		read:  rd,
	}
	id = w.id
	s.waiters.put(w)
	s.reads.JoinAsync(id)
	return id, true, nil
}

func (s *Server) isSmallNow(r *wire.RangeRequest) bool {
	v := s.kv.View()
	defer v.Release()
	return s.isSmallRange(r, v)
}
