package server

import (
	"context"
	"time"

	"keelson/internal/base/errs"
)

// sweeps is how many times in a request timeout the asynchronous requests are searched for
// those that took longer. A timer for each would cost more than the request.
const sweeps = 64

// sweepLoop answers asynchronous requests that took longer than the request timeout and, when
// the member stops, all others.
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
			s.answerLate(s.waiters.takeAsync(now.Add(-timeout)), now)
		case <-s.life.Done():
			s.answerStopped()
			return
		}
	}
}

func (s *Server) answerLate(late []*waiter, now time.Time) {
	var out lanes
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

// answerStopped answers all asynchronous requests with ErrStopped.
func (s *Server) answerStopped() {
	now := s.cfg.Clock.Now()
	var out lanes
	for _, w := range s.waiters.takeAsync(now.Add(time.Hour)) {
		out.add(s.finish(w, outcome{err: errs.ErrStopped}, now))
	}
	out.flush()
}
