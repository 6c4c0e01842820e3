package server

import (
	"context"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/readsvc"
)

// readRetry is how often a read-index request is repeated while it gets no response.
const readRetry = 500 * time.Millisecond

func (s *Server) readsConfig() readsvc.Config {
	c := &s.cfg
	return readsvc.Config{
		Store: c.Machine, Rounds: s.rounds, Callers: s.callers, Limits: s.Limits, Queues: s.Queues,
		IsCurrent: s.isCurrent, Header: s.header, NextID: s.ids.next, ReadError: s.fault.check,
		RequestTimeout: c.requestTimeout(), MaxRequestBytes: c.MaxRequestBytes, MaxTxnWork: c.maxTxnWork(),
		Slow: s.slow, Metrics: c.Metrics, Clock: c.Clock, Life: s.life, Logger: s.log,
	}
}

// Linearize waits until everything that was committed at the time of the call is visible here. See
// readsvc.Service.Linearize.
func (s *Server) Linearize(ctx context.Context) error { return s.Reads.Linearize(ctx) }

// isCurrent reports whether the published view contains every acknowledged write. See replica.Alone.
func (s *Server) isCurrent() bool {
	switch s.rep.Alone() {
	case replica.Alone:
		return true
	case replica.OnlyVoter:
		return s.Applied() >= s.rep.Committed()
	}
	return false
}

// readIsSlow is called when a read-index request is repeated, which happens at most once per readRetry.
func (s *Server) readIsSlow(first uint64) {
	s.cfg.Metrics.ReadIndexSlow()
	s.log.Warn("waiting for ReadIndex response took too long, retrying",
		zap.Uint64("sent-request-id", first), zap.Duration("retry-timeout", readRetry))
}

// repeatReads repeats read-index requests that got no response, because raft silently drops them while there
// is no leader and messages can get lost.
func (s *Server) repeatReads(c clock.Clock) {
	t := c.NewTicker(readRetry)
	defer t.Stop()
	for {
		select {
		case <-t.C():
			s.rounds.Repeat()
		case <-s.life.Done():
			return
		}
	}
}
