package server

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
)

// Client writes go through package admission. See docs/internals/fairness.md.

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
// the write's proposal. The stored bytes that the write reads count like bytes of its entry, because they take as long
// to apply.
func (s *Server) setTicket(w *waiter, body []byte, reads int) {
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
	w.ticket.Request, w.ticket.Lane, w.ticket.Bytes = w, lane, len(w.prop.Data)+reads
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
