package server

import (
	"context"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/server/caller"
)

// Linearize waits until everything that was committed at the time of the call is visible here. It
// returns ErrTimeout after the request timeout, and ErrLeaderChanged if the leader has changed.
func (s *Server) Linearize(ctx context.Context) error {
	if s.linearNow() {
		return nil
	}
	r := s.reads.Join()
	select { // the round may already be done
	case <-r.Done():
		return r.Err()
	default:
	}
	timeout := s.life.Timer(s.cfg.requestTimeout())
	defer s.life.Release(timeout)
	defer func() { caller.Agreed(ctx, s.cfg.Clock.Now()) }()
	select {
	case <-r.Done():
		return r.Err()
	case <-ctx.Done():
		return lifecycle.ContextError(lifecycle.Cause(ctx))
	case <-timeout.C():
		s.readTimedOut()
		return errs.ErrTimeout
	case <-s.life.Done():
		return errs.ErrStopped
	}
}

// readIsSlow is called when a read-index request is repeated, which happens at most once per readRetry.
func (s *Server) readIsSlow(first uint64) {
	s.cfg.Metrics.ReadIndexSlow()
	s.log.Warn("waiting for ReadIndex response took too long, retrying",
		zap.Uint64("sent-request-id", first), zap.Duration("retry-timeout", readRetry))
}

// readTimedOut counts a read that timed out. There may be thousands, so it logs at most one line per request
// timeout.
func (s *Server) readTimedOut() {
	s.cfg.Metrics.ReadIndexFailed()
	now, last, timeout := s.cfg.Clock.Now().UnixNano(), s.readWarned.Load(), s.cfg.requestTimeout()
	if now-last >= int64(timeout) && s.readWarned.CompareAndSwap(last, now) {
		s.log.Warn(
			"timed out waiting for read index response (local node might have slow network)",
			zap.Duration("timeout", timeout),
		)
	}
}

// repeatReads repeats read-index requests that got no response, because raft silently drops them while there
// is no leader and messages can get lost.
func (s *Server) repeatReads(c clock.Clock) {
	t := c.NewTicker(readRetry)
	defer t.Stop()
	for {
		select {
		case <-t.C():
			s.reads.Repeat()
		case <-s.life.Done():
			return
		}
	}
}
