package server

import (
	"keelson/internal/base"
	"keelson/internal/consensus/replica"
)

// HasLeader reports whether a leader is known.
func (s *Server) HasLeader() bool { return s.leader.Known() }

// StateChanged follows elections. It is called with the raft lock held.
func (s *Server) StateChanged(st replica.State) {
	s.Leases.StateChanged(st)
	s.Queues.LeaderChanged(s.cfg.Clock.Now())
	if s.leader.StateChanged(st) {
		s.cfg.Metrics.LeaderChanged()
	}
}

// firstOfTerm is called for the empty entry that a new leader proposes first.
func (s *Server) firstOfTerm(term base.Term) {
	s.reads.AskAgain() // a leader responds to read-index requests only after this entry
	if s.Leases.FirstOfTerm(term) {
		s.Versions.Elected()
	}
}
