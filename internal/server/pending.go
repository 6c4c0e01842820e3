package server

import (
	"cmp"
	"context"
	"time"

	"keelson/internal/base/errs"
	"keelson/internal/server/caller"
)

// A write whose caller.Call must not block is pending: its method queues it and returns, and the call's Completion
// receives the response later, together with the rest of its batch.
//
//	connection's reader       log or apply goroutine
//	-------------------       ----------------------
//	Put  LeaseGrant ...
//	Submit ------------------> apply, publish
//	                           Respond  Respond ...
//	                           Flush of each Flusher
//
// Each request gets exactly one response: its outcome, an error from Abandon, a timeout, or ErrStopped. The goroutine
// that removes the waiter from the table is the one that responds. Package readsvc does the same for reads.

// Submit starts the pending writes. Call it once after queuing a batch of them.
func (s *Server) Submit() { s.rep.Submit() }

// Abandon stops waiting for a pending read or write because its client went away (cause is context.Canceled)
// or its deadline passed, and responds with the corresponding error. It does nothing if the request already
// has a response.
func (s *Server) Abandon(id uint64, cause error) {
	w := s.waiters.take(id)
	if w == nil {
		s.Reads.Abandon(id, cause)
		return
	}
	s.finishAlone(w, outcome{err: s.givenUp(&w.prop, cause, w.start)})
}

// finish responds to a pending write whose waiter has been removed from the table. The caller must flush the batch.
func (s *Server) finish(b *caller.Batch, w *waiter, out outcome, now time.Time) {
	s.ended(w, &out, now)
	b.Respond(w.to, cmp.Or(out.at.from, now), out.resp, out.err)
}

// finishAlone is like finish, for a response that is not part of a batch.
func (s *Server) finishAlone(w *waiter, out outcome) {
	var b caller.Batch
	s.finish(&b, w, out, s.cfg.Clock.Now())
	b.Flush()
}

// sweeps is how many times per request timeout we scan for pending requests that have expired. A timer
// for each request would cost more than the request itself.
const sweeps = 64

// sweepLoop fails pending requests that exceed the request timeout, and fails all remaining requests when the
// member stops.
func (s *Server) sweepLoop() {
	timeout := s.cfg.requestTimeout()
	t := s.cfg.Clock.NewTicker(max(timeout/sweeps, time.Millisecond))
	defer t.Stop()
	for n := 1; ; n++ {
		select {
		case <-t.C():
			if n%sweeps == 0 {
				s.largest.forget()
			}
			now := s.cfg.Clock.Now()
			s.tickQueues(now)
			s.respondTimedOut(now.Add(-timeout), now)
			s.Reads.FailExpired(now)
		case <-s.life.Done():
			s.respondStopped()
			return
		}
	}
}

// respondTimedOut fails the pending writes that started before the given time and have not been applied.
func (s *Server) respondTimedOut(before, now time.Time) {
	var b caller.Batch
	for _, w := range s.waiters.takePending(func(w *waiter) bool { return !w.applied && w.start.Before(before) }) {
		s.finish(&b, w, outcome{err: s.givenUp(&w.prop, context.DeadlineExceeded, w.start)}, now)
	}
	b.Flush()
}

// respondStopped fails all pending requests with ErrStopped.
func (s *Server) respondStopped() {
	now := s.cfg.Clock.Now()
	var b caller.Batch
	for _, w := range s.waiters.takePending(func(*waiter) bool { return true }) {
		s.finish(&b, w, outcome{err: errs.ErrStopped}, now)
	}
	b.Flush()
	s.Reads.FailAll(now)
}
