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

// Asynchronous requests need no goroutine that waits. The method queues the request and
// returns; its Completion gets the answer later, together with the others of the batch. The
// blocking methods (Put, Range ...) do the same for a goroutine that waits.
//
//	connection's reader       log or apply goroutine
//	-------------------       ----------------------
//	PutAsync  LeaseGrantAsync ...
//	Submit ------------------> apply, publish
//	                           Answer  Answer ...
//	                           Flush of each lane
//
// Each request is answered exactly once: with its outcome; by Abandon; after the request
// timeout (sweep.go); or with ErrStopped. The goroutine that takes the waiter out of the
// table answers.

// Types of package caller for the two ends of a request.
type (
	Completion  = caller.Completion
	Lane        = caller.Lane
	RangeSource = caller.RangeSource
)

// smallMessage is the size up to which an answer is built in a shared buffer. Larger ones get
// a frame, whose bytes are not copied again.
const smallMessage = 4 << 10

// PutAsync is Put without waiting. r is not kept. After an error c gets no answer.
// auth.ErrAhead means that the request has to wait: use Put. The ID is for Abandon.
func (s *Server) PutAsync(r *wire.PutRequest, c Completion) (id uint64, err error) {
	return s.proposeAsync(wire.KindPut, r.Raw, c)
}

// DeleteRangeAsync is DeleteRange without waiting, see PutAsync.
func (s *Server) DeleteRangeAsync(r *wire.DeleteRangeRequest, c Completion) (id uint64, err error) {
	if err := s.Space.DeletesFit(r.Range()); err != nil {
		return 0, err
	}
	return s.proposeAsync(wire.KindDeleteRange, r.Raw, c)
}

// TxnAsync is Txn without waiting, for transactions that may write; for others ok is false.
// auth.ErrAhead also means that the work of the transaction has to be added up: use Txn.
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

// LeaseGrantAsync is LeaseGrant without waiting, see PutAsync.
func (s *Server) LeaseGrantAsync(r *wire.LeaseGrantRequest, c Completion) (id uint64, err error) {
	return s.proposeAsync(wire.KindLeaseGrant, wire.EncodeLeaseGrantRequest(s.Leases.GrantedID(r), r.TTL), c)
}

// LeaseRevokeAsync is LeaseRevoke without waiting, see PutAsync.
func (s *Server) LeaseRevokeAsync(r *wire.LeaseRevokeRequest, c Completion) (id uint64, err error) {
	return s.proposeAsync(wire.KindLeaseRevoke, wire.EncodeLeaseRevokeRequest(r.ID), c)
}

// Submit starts the queued requests. Call it once after several.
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

// proposerNow is admit and proposer without waiting.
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
	err = s.cfg.Machine.Refusal(who, kind, body)
	if err != nil && !s.linearNow() {
		err = auth.ErrAhead // a grant of rights may not be applied here yet
	}
	return who, err
}

// Abandon ends the wait for an asynchronous request: its client went away (cause is
// context.Canceled) or its deadline has passed. The answer is the error for that. Nothing
// happens if the request is answered already.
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

// finish answers an asynchronous request whose waiter was taken out of the table. The caller
// must flush the returned lane. The Completion is not used afterwards.
func (s *Server) finish(w *waiter, out outcome, now time.Time) Lane {
	if w.read == nil {
		s.ended(w, &out, now)
	}
	if t, ok := w.to.(caller.Timed); ok {
		t.Agreed(cmp.Or(out.at.from, now))
	}
	lane := w.to.Lane()
	if out.src != nil {
		w.to.AnswerFrom(out.src)
	} else {
		w.to.Answer(out.msg, out.frame, out.err)
	}
	return lane
}

// lanes are the lanes to flush after a batch, nearly always one.
type lanes []Lane

func (l *lanes) add(lane Lane) {
	for _, known := range *l {
		if known == lane {
			return
		}
	}
	*l = append(*l, lane)
}

func (l *lanes) flush() {
	for i, lane := range *l {
		lane.Flush()
		(*l)[i] = nil
	}
	*l = (*l)[:0]
}

// ReadNow reads a range without waiting, if it is small and no round of read index is needed.
// So a connection's reader can call it. The answer is appended to dst, or is a frame if it is
// larger than that. Otherwise ok is false, and the range has only been counted for the limits.
func (s *Server) ReadNow(
	r *wire.RangeRequest,
	c caller.Client,
	dst []byte,
) (msg []byte, large *wire.Frame, ok bool, err error) {
	if err := s.limitRange(c, r); err != nil {
		return dst, nil, true, err
	}
	if !r.Serializable && !s.linearNow() {
		return dst, nil, false, nil
	}
	who, err := s.callers.Now(c)
	if err == nil {
		err = who.CheckRead(r.Range())
	}
	if err != nil { // RangeFrom waits for a login that is not applied yet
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

// TxnNow is ReadNow for a transaction of nothing but ranges.
func (s *Server) TxnNow(r *wire.TxnRequest, c caller.Client, dst []byte) (msg []byte, ok bool, err error) {
	if err := s.limitReadTxn(c, r); err != nil {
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

// smallTxn is how many operations are read inline, txnNowBytes how many bytes of pairs.
const (
	smallTxn    = 16
	txnNowBytes = 64 << 10
)

// linearNow reports whether the published view has every write that was acknowledged, see
// replica.Alone.
func (s *Server) linearNow() bool {
	switch s.rep.Alone() {
	case replica.Alone:
		return true
	case replica.OnlyVoter:
		return s.Applied() >= s.rep.Committed()
	}
	return false
}

// RangeAsync reads a small linearizable range after the next round of read index. r is
// copied. ok is false if the range may be large: reading that should end when its client goes
// away, which needs a context.
func (s *Server) RangeAsync(r *wire.RangeRequest, c Completion) (id uint64, ok bool, err error) {
	if r.Serializable || !s.isSmallNow(r) {
		return 0, false, nil
	}
	who, err := s.callers.Now(c)
	if err != nil || who.CheckRead(r.Range()) != nil {
		return 0, false, nil // a grant of rights may not be applied here yet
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
