package server

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/consensus/replica"
	"keelson/internal/state"
)

// Limits for Quick.
const (
	quickEntries = 64
	quickBytes   = 64 << 10
)

// Quick reports whether a batch consists of a few small entries that take microseconds to apply. Deleting
// a range may take seconds, so it is not quick, whether on its own or in a transaction.
func (a *Applier) Quick(ents []*pb.Entry) bool {
	if len(ents) > quickEntries {
		return false
	}
	bytes := 0
	for _, e := range ents {
		bytes += len(e.Data)
		if bytes > quickBytes || !state.IsQuick(e.Data) {
			return false
		}
	}
	return true
}

var _ replica.QuickMachine = (*Applier)(nil)

// FreeSpace returns how many bytes the revision log can still take. See space.Manager.
func (a *Applier) FreeSpace() (bytes int64, plenty bool) { return a.s.Space.FreeSpace() }

// Weight estimates how many bytes an entry needs in the revision log.
func (a *Applier) Weight(data []byte) int64 { return a.s.Space.Weight(data) }

// LogFull is called when entries are waiting because there is no space for the raft log.
func (a *Applier) LogFull() { a.s.checkpoints.MakeSpace() }

// ConditionChanged is called with the raft lock held when the replica's condition has changed.
func (a *Applier) ConditionChanged() { a.s.Health.ConditionChanged() }

// Advanced is called on a raft tick if entries were applied since the previous tick.
func (a *Applier) Advanced() { a.s.checkpoints.Advanced() }

var _ replica.SpaceReporter = (*Applier)(nil)

// ReadIndex is called by the replica with the response to a read-index request.
func (a *Applier) ReadIndex(id uint64, index base.Index) { a.s.rounds.Deliver(id, index) }

// ServeReads is like ReadIndex, but may serve the reads on the caller's goroutine.
func (a *Applier) ServeReads(id uint64, index base.Index) { a.s.Reads.Serve(id, index) }

// StateChanged follows elections. It is called with the raft lock held.
func (a *Applier) StateChanged(st replica.State) {
	s := a.s
	s.Leases.StateChanged(st)
	s.Queues.LeaderChanged(s.cfg.Clock.Now())
	if s.leader.StateChanged(st) {
		s.cfg.Metrics.LeaderChanged()
	}
}

// Failed reports the storage error that stopped the replica.
func (a *Applier) Failed(err error) { a.s.Failed(err) }
