package replica

import (
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"go.uber.org/zap"

	"keelson/internal/base"
)

// A leader sends entries before its own disk has them. So it can lead with a disk that does not
// respond, while reads and commits slow down or stop, and its heartbeats prevent an election. A write
// that takes longer than the election timeout therefore sets the cause LogStalled (condition.go).
// Unlike with the other causes, such a follower never campaigns or takes over, because it could not
// store its own vote.

// watchedLog publishes when the current write of the log began.
type watchedLog struct {
	Log
	r *Replica
}

func (l watchedLog) timed(write func() error) error {
	start := l.r.cfg.Clock.Now()
	l.r.writing.Store(&start)
	defer l.r.writing.Store(nil)
	return write()
}

func (l watchedLog) Append(hs *pb.HardState, ents []*pb.Entry, mustSync bool) error {
	return l.timed(func() error { return l.Log.Append(hs, ents, mustSync) })
}

func (l watchedLog) SaveSnapshot(index base.Index, term base.Term, conf *pb.ConfState) error {
	return l.timed(func() error { return l.Log.SaveSnapshot(index, term, conf) })
}

// watchDisk detects when a write to the raft log stalls or recovers. It runs on each tick.
func (r *Replica) watchDisk(now time.Time) {
	limit := r.cfg.electionTimeout()
	start := r.writing.Load()
	stalled := start != nil && now.Sub(*start) > limit
	if stalled == r.logStalled {
		return
	}
	r.logStalled = stalled
	if stalled {
		r.log.Error(
			"a write to the raft log takes longer than the election timeout; the disk is stalled",
			zap.Duration("took", now.Sub(*start)),
			zap.Duration("expected-duration", limit),
			zap.Bool("leader", r.state.IsLeader),
		)
	} else {
		r.log.Info("the disk of the raft log is responding again")
	}
	if r.cfg.Hooks.DiskStalled != nil {
		r.cfg.Hooks.DiskStalled(stalled)
	}
}

// successor returns the voter with the longest log, excluding the member with the given ID, or 0 if there is
// none. Recently active voters are preferred; if activeOnly is true, only they qualify.
func successor(st *raft.Status, not base.MemberID, activeOnly bool) (best base.MemberID) {
	voters := st.Config.Voters.IDs()
	var b tracker.Progress
	for id, pr := range st.Progress {
		_, votes := voters[id]
		if !votes || base.MemberID(id) == not || activeOnly && !pr.RecentActive {
			continue
		}
		better := best == 0
		switch {
		case pr.RecentActive != b.RecentActive:
			better = better || pr.RecentActive
		case pr.Match != b.Match:
			better = better || pr.Match > b.Match
		default:
			better = better || base.MemberID(id) < best
		}
		if better {
			best, b = base.MemberID(id), pr
		}
	}
	return best
}

// heartbeats records when this leader last sent a heartbeat to each member.
type heartbeats struct{ last map[base.MemberID]time.Time }

func (h *heartbeats) reset() { h.last = nil }

// observeHeartbeat warns if a heartbeat is sent much too late: followers may start an election.
func (r *Replica) observeHeartbeat(to base.MemberID) {
	interval := r.cfg.Tick * time.Duration(r.cfg.HeartbeatTicks)
	now := r.cfg.Clock.Now()
	last, ok := r.beats.last[to]
	if r.beats.last == nil {
		r.beats.last = map[base.MemberID]time.Time{}
	}
	r.beats.last[to] = now
	if !ok || now.Sub(last) <= 2*interval {
		return
	}
	if r.cfg.Hooks.HeartbeatLate != nil {
		r.cfg.Hooks.HeartbeatLate()
	}
	r.log.Warn("leader failed to send out heartbeat on time; took too long, leader is overloaded likely from slow disk",
		zap.Stringer("to", to), zap.Duration("heartbeat-interval", interval),
		zap.Duration("expected-duration", 2*interval), zap.Duration("exceeded-duration", now.Sub(last)-2*interval))
}
