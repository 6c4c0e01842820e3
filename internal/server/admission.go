package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/peer"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// Client writes and large reads go through package admission. See docs/internals/fairness.md.

func originOf(ctx context.Context, who auth.Caller) admission.Origin {
	p, _ := peer.FromContext(ctx)
	return admission.Origin{Peer: p, User: who.Name()}
}

func (s *Server) tickQueues(now time.Time) {
	s.wakeIf(s.Queues.Tick(now))
	for _, n := range s.Queues.TakeNotices() {
		s.log.Warn(
			"rejected a request; 'etcdctl top --waiting' shows more",
			zap.String("client", n.Client),
			zap.String("reason", n.Text),
		)
	}
}

// wakeIf wakes the raft loop if writes were dequeued. It is safe to call with any lock held.
func (s *Server) wakeIf(wrote bool) {
	if wrote {
		s.rep.Wake()
	}
}

// withReason returns an error that reaches the client as err, with the *admission.Rejection in a trailer.
func withReason(err *errs.Error, rejection error) error { return fmt.Errorf("%w: %w", err, rejection) }

// firstKey returns the first key of a write, or nil if the write has no keys.
func firstKey(kind wire.Kind, body []byte) []byte {
	if kind == wire.KindPut || kind == wire.KindDeleteRange || kind == wire.KindTxn {
		return wire.FirstKey(body, kind == wire.KindTxn)
	}
	return nil
}

// setTicket gives a write its admission ticket, unless the write is never queued. The body argument is a slice of
// the write's proposal.
func (s *Server) setTicket(w *waiter, body []byte) {
	if !s.Queues.Queues(w.from) {
		return
	}
	lane := admission.Vital
	w.key = firstKey(w.kind, body)
	switch w.kind {
	case wire.KindLeaseRevoke:
	case wire.KindPut, wire.KindDeleteRange, wire.KindTxn, wire.KindLeaseGrant:
		lane = s.Queues.LaneOf(w.from, base.KeyRange{Key: w.key}, admission.WriteLane(w.key))
	default:
		return
	}
	w.ticket.Request, w.ticket.Lane, w.ticket.Bytes = w, lane, len(w.prop.Data)
	w.ticket.NoExpiry = w.kind == wire.KindLeaseGrant // kube-apiserver does not retry it
}

func isKubernetesKey(key []byte) bool { return bytes.HasPrefix(key, []byte("/registry/")) }

func (w *waiter) hasTicket() bool { return w.ticket.Request != nil }

// queue hands a waiter's proposal to the replica, either immediately or when admission lets it start.
func (s *Server) queue(w *waiter) error {
	if !w.hasTicket() {
		return w.Start()
	}
	if !s.Queues.Write(&w.ticket, w.from, w.start) {
		return nil
	}
	err := w.Start()
	if err != nil {
		s.wakeIf(s.Queues.Leave(&w.ticket, w.start))
	}
	return err
}

// Start implements admission.Request.
func (w *waiter) Start() error { return w.rep.Queue(&w.prop) }

// Reject implements admission.Request.
func (w *waiter) Reject(err error) { w.prop.Rejected(err) }

// Describe implements admission.Request.
func (w *waiter) Describe() string { return admission.Describe(w.kind.String(), w.key) }

// rejection returns the error that the client gets for a write that will never enter the log.
func (w *waiter) rejection(err error) error {
	var why *admission.Rejection
	switch {
	case !errors.As(err, &why):
		return proposalError(err)
	case w.kind == wire.KindTxn && isKubernetesKey(w.key):
		return withReason(errs.ErrProposalDropped, why) // kube-apiserver retries it, but not yet in 1.34
	}
	return withReason(errs.ErrOverLimit, why)
}

// ticketApplied frees an applied write's slot in the admission window. w may be nil.
func (s *Server) ticketApplied(w *waiter, at span) {
	if w != nil && w.hasTicket() {
		s.Queues.Applied(&w.ticket, at.took(), at.to)
	}
}

// A read that exceeds either of these sizes goes in the bulk lane.
const (
	bulkKeys  = 10_000
	bulkBytes = 8 << 20
)

// reader is a read that may be large. The zero value never waits.
type reader struct {
	from admission.Origin
	key  []byte // nil if unknown
	end  []byte // end of the range that starts at key
	bulk bool
	// begun is set if the read must not be rejected, because its write has been applied or part of its response
	// has been sent.
	begun bool

	beforeWait func() // called if no slot is free; may be nil
}

// readStep is one step of a read. Each step needs a read slot.
type readStep struct {
	reader
	ticket admission.Ticket
	done   chan error // buffered (1)
}

func (t *readStep) Start() error     { t.done <- nil; return nil }
func (t *readStep) Reject(err error) { t.done <- err }
func (t *readStep) Describe() string { return admission.Describe("Range", t.key) }

// takeSlot waits for a read slot. The caller must call release after the step, even if takeSlot returns an
// error. The step must not wait for the client.
func (s *Server) takeSlot(ctx context.Context, r reader, ticket admission.Ticket) (release func(), err error) {
	if !s.Queues.Queues(r.from) {
		return func() {}, nil
	}
	t := &readStep{r, ticket, make(chan error, 1)}
	lane := admission.Normal
	if r.bulk {
		lane = admission.Bulk
	}
	t.ticket.Request, t.ticket.Lane = t, s.Queues.LaneOf(r.from, base.KeyRange{Key: r.key, End: r.end}, lane)
	if !s.Queues.Read(&t.ticket, r.from, s.cfg.Clock.Now()) {
		if r.beforeWait != nil {
			r.beforeWait()
		}
		select {
		case why := <-t.done:
			if why != nil {
				err = withReason(errs.ErrOverloaded, why)
			}
		case <-ctx.Done():
			err = lifecycle.ContextError(lifecycle.Cause(ctx))
		case <-s.life.Done():
			err = errs.ErrStopped
		}
	}
	return func() { s.Queues.Leave(&t.ticket, s.cfg.Clock.Now()) }, err
}

// AwaitTurn implements grpcserver.PacedSource.
func (a *rangeSource) AwaitTurn(bytes int, beforeWait func()) (done func()) {
	a.yielder.Yield()
	r := a.reader
	r.beforeWait, r.begun = beforeWait, true
	r.bulk = r.bulk || a.Size() > bulkBytes
	// takeSlot fails only when the member stops.
	done, _ = a.s.takeSlot(context.Background(), r, admission.Ticket{Bytes: bytes})
	return done
}

// takeWalkSlot is takeSlot for locating the given number of keys of a range. A small number of keys needs no
// slot unless it is part of a bulk read. Sorted and filtered ranges take no slot either, because they may run
// for seconds.
func (s *Server) takeWalkSlot(
	ctx context.Context,
	r reader,
	o mvcc.RangeOptions,
	keys int,
) (release func(), err error) {
	if keys <= 1 || keys <= smallRange && !r.bulk || o.Filtered() || o.Sorted() {
		return func() {}, nil
	}
	return s.takeSlot(ctx, r, admission.Ticket{Keys: keys})
}

// queuedView takes a read slot for each range of a transaction while it locates the range's keys.
type queuedView struct {
	s *Server
	heldView
	wait context.Context // ends the waits for slots
}

// appliedWait is the total time that the ranges of an applied write may wait for slots. After that they
// proceed without a slot, because a timeout would lose the response.
const appliedWait = time.Second

// ListDeferred implements state.Lister.
func (v *queuedView) ListDeferred(ctx context.Context, l *mvcc.DeferredRange, keep bool) (*mvcc.Listing, error) {
	o, keys := l.Extent()
	release, err := v.s.takeWalkSlot(v.wait, v.reader, o, keys)
	defer release()
	if err != nil && !v.reader.begun {
		return nil, err
	}
	return v.View.ListDeferred(ctx, l, keep)
}

// beginRange is beginRead for a range. It also returns an estimate of the number of keys in the range.
func (s *Server) beginRange(from admission.Origin, o mvcc.RangeOptions) (r reader, keys int, err error) {
	v := s.kv.View()
	keys = int(v.MaxKeys(o))
	v.Release()
	r, err = s.beginRead(reader{from: from, key: o.Key, end: o.End}, keys)
	return r, keys, err
}

// beginRead returns r with its lane set.
func (s *Server) beginRead(r reader, keys int) (_ reader, err error) {
	r.bulk = keys > bulkKeys
	return r, err
}
