package replica

import (
	"maps"
	"slices"

	"go.etcd.io/raft/v3"
	"go.uber.org/zap"

	"keelson/internal/base"
)

// maxHandoverAttempts is how many voters a leader asks to take over before it falls silent.
const maxHandoverAttempts = 2

// stallReportDelay is how many heartbeats a leader with a stalled raft log waits before it hands over.
// Followers whose disks stall on the same entry need that long to notice and report it, and an election
// that depends on their votes would take longer than the stall.
const stallReportDelay = 3

// handover is a leader's effort to give up the leadership because of its condition. The leader asks
// one voter after another, for an election timeout each, and holds proposals meanwhile because raft
// would drop them. If none takes over, it stops sending entries and heartbeats, so that the others
// hold an election. publishState resets the handover when the leadership ends.
type handover struct {
	asked  []base.MemberID
	until  int // the tick at which the current attempt is over
	silent bool
	waited int // ticks spent waiting for the followers' reports; see stallReportDelay
}

// handOverIfWorseOff gives up the leadership if other voters are healthier. It runs on each tick.
func (r *Replica) handOverIfWorseOff() {
	h, cause := &r.handover, r.condition.Cause
	switch {
	case !r.state.IsLeader || r.isHandingOver():
		return
	case cause.severity() == working:
		*h = handover{}
		return
	case h.silent:
		return // the followers' reports age without heartbeats, so they no longer decide
	case cause == Diverged && r.condition.quorumSeverity(r.conf, working) < disabled:
		// This member's raft log is intact, so the member can be part of the next leader's quorum.
	case r.condition.quorumSeverity(r.conf, disabled) >= cause.severity():
		*h = handover{}
		return
	case cause == LogStalled && h.waited < stallReportDelay*r.cfg.HeartbeatTicks:
		h.waited++
		return
	}
	if len(h.asked) < maxHandoverAttempts && r.handOver(cause.String(), cause.severity()-1, h.asked) {
		return
	}
	h.silent = true
	r.log.Error("no member took over the leadership; stopping heartbeats so that the others elect a leader",
		zap.Stringer("reason", cause))
}

// unreachableTimeouts is how many election timeouts a leader waits for some voter to connect to it.
const unreachableTimeouts = 3

// handOverIfUnreachable runs with each tick. If a firewall blocks only the leader's peer port, raft
// keeps working over the connections that the leader opens. But followers must connect to the leader
// to forward lease renewals, so the leases of all their clients would expire.
func (r *Replica) handOverIfUnreachable() {
	reaches := func(voter uint64) bool {
		return base.MemberID(voter) != r.cfg.ID && r.cfg.ReachedBy(base.MemberID(voter))
	}
	if !r.state.IsLeader || r.cfg.ReachedBy == nil || slices.ContainsFunc(r.conf.GetVoters(), reaches) {
		r.unreachedFor = 0
		return
	}
	r.unreachedFor++
	if r.unreachedFor < unreachableTimeouts*r.cfg.ElectionTicks || r.isHandingOver() {
		return
	}
	r.unreachedFor = 0
	r.handOver("no other member can connect to this member's peer URLs", working, nil)
}

func (r *Replica) isHandingOver() bool { return r.ticks < r.handover.until }

// handOver starts a leadership transfer to the healthiest voter, preferring the most up-to-date among equals.
// It skips voters that are listed in the except argument or whose severity exceeds the worst argument. It
// returns false if no voter qualifies.
func (r *Replica) handOver(why string, worst severity, except []base.MemberID) bool {
	progress := r.rn.Status().Progress
	var to base.MemberID
	for _, voter := range r.conf.GetVoters() {
		id := base.MemberID(voter)
		s := r.condition.severityOf(id)
		if id == r.cfg.ID || s > worst || slices.Contains(except, id) {
			continue
		}
		if to == 0 || s < worst || progress[voter].Match > progress[uint64(to)].Match {
			to, worst = id, s
		}
	}
	if to == 0 {
		return false
	}
	r.log.Warn("leadership transfer starting", zap.Stringer("to", to), zap.String("reason", why))
	r.handover.asked = append(r.handover.asked, to)
	r.handover.until = r.ticks + r.cfg.ElectionTicks + 1 // raft gives up after an election timeout
	r.rn.TransferLeader(uint64(to))
	return true
}

// CannotSendSnapshot reports that this member's state is unreadable, so it cannot send a snapshot to the given
// member. If this member is the leader, it asks another healthy voter to take over and send a snapshot instead.
func (r *Replica) CannotSendSnapshot(to base.MemberID) {
	r.Do(func(*raft.RawNode) {
		if r.state.IsLeader && !r.isHandingOver() {
			r.handOver("damaged data prevents sending a snapshot", working, []base.MemberID{to})
		}
	})
}

// rejectionMemory is how long, in election timeouts, a member remembers that another member rejected its
// snapshot. It is much longer than the pause between two transfers.
const rejectionMemory = 600

// SnapshotRejected reports that a member's data contradicts this member's snapshot. Either may be
// wrong, so a leader lets another voter try. It does that only once while the rejections continue,
// because the member may reject the snapshots of all leaders.
func (r *Replica) SnapshotRejected(by base.MemberID) {
	r.Do(func(*raft.RawNode) {
		c := &r.condition
		maps.DeleteFunc(c.rejectedAt, func(_ base.MemberID, at int) bool {
			return r.ticks-at > rejectionMemory*r.cfg.ElectionTicks
		})
		if _, tried := c.rejectedAt[by]; !tried {
			const why = "a member rejected this member's snapshot because their data differs"
			if !r.state.IsLeader || r.isHandingOver() || !r.handOver(why, working, []base.MemberID{by}) {
				return
			}
		}
		if c.rejectedAt == nil {
			c.rejectedAt = map[base.MemberID]int{}
		}
		c.rejectedAt[by] = r.ticks
	})
}
