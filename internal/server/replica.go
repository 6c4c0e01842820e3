package server

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/state"
)

// Limits for Quick.
const (
	quickEntries = 64
	quickBytes   = 64 << 10
)

// Quick reports whether a batch consists of a few small entries of kinds that take microseconds to apply.
// Range deletes are not quick, because they may take seconds. A transaction that contains a range delete may still
// count as quick, which delays the next write once.
func (s *Server) Quick(ents []*pb.Entry) bool {
	if len(ents) > quickEntries {
		return false
	}
	bytes := 0
	for _, e := range ents {
		bytes += len(e.Data)
		if !state.RulesOf(wire.FirstKind(e.Data)).Quick {
			return false
		}
	}
	return bytes <= quickBytes
}

var _ replica.QuickMachine = (*Server)(nil)

// FreeSpace returns how many bytes the revision log can still take. See space.Manager.
func (s *Server) FreeSpace() (bytes int64, plenty bool) { return s.Space.FreeSpace() }

// Weight estimates how many bytes an entry needs in the revision log.
func (s *Server) Weight(data []byte) int64 { return s.Space.Weight(data) }

// LogFull is called when entries are waiting because there is no space for the raft log.
func (s *Server) LogFull() { s.checkpoints.MakeSpace() }

// ConditionChanged is called with the raft lock held when the replica's condition has changed.
func (s *Server) ConditionChanged() { s.Health.ConditionChanged() }

// Advanced is called on a raft tick if entries were applied since the previous tick.
func (s *Server) Advanced() { s.checkpoints.Advanced() }

var _ replica.SpaceReporter = (*Server)(nil)
