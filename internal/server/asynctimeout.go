package server

import (
	"context"
	"time"

	"keelson/internal/base/errs"
)

// sweeps is how many times per request timeout we scan for asynchronous requests that have expired. A timer
// for each request would cost more than the request itself.
const sweeps = 64

// sweepLoop fails asynchronous requests that exceed the request timeout, and fails all remaining requests when the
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
			s.respondTimedOut(s.waiters.takeAsync(now.Add(-timeout)), now)
		case <-s.life.Done():
			s.respondStopped()
			return
		}
	}
}

func (s *Server) respondTimedOut(late []*waiter, now time.Time) {
	var out flushers
	for _, w := range late {
		var err error
		if w.read != nil {
			s.readTimedOut()
			err = errs.ErrTimeout
			s.rangeDone(&w.read.req, w.start, readSteps{agreed: now}, 0, err)
		} else {
			err = s.givenUp(&w.prop, context.DeadlineExceeded, w.start)
		}
		out.add(s.finish(w, outcome{err: err}, now))
	}
	out.flush()
}

// respondStopped fails all asynchronous requests with ErrStopped.
func (s *Server) respondStopped() {
	now := s.cfg.Clock.Now()
	var out flushers
	for _, w := range s.waiters.takeAsync(now.Add(time.Hour)) {
		out.add(s.finish(w, outcome{err: errs.ErrStopped}, now))
	}
	out.flush()
}
