package replica

import (
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// A member whose storage does not work keeps running, whereas etcd would exit. Such a member must not
// hold up the cluster or its clients. On each tick it therefore determines why it cannot do its job
// (a Cause), and compares the severity of that cause with the severities of the other members:
//
//	leader     hands over if a quorum of the other voters is better off (handover.go)
//	follower   lets healthier members campaign first. If the leader and a quorum are better off, it
//	           rejects the leadership and withdraws from its clients.
//
// Nothing moves when all members are equally affected, so a single member or a cluster whose disks
// are all full keeps serving what it can. A slow raft log counts in these comparisons, but the member
// stays ready unless its clients would be better off elsewhere (isMerelySlow).
//
// Severities travel in the RejectHint field of heartbeats and their responses, which raft ignores
// in these messages. A follower sends its own severity, and a leader sends the cluster's. etcd members
// leave the field empty and so count as healthy, which is correct because an unhealthy etcd member exits.

// Cause is the reason why a member cannot do its job.
type Cause uint8

// The causes. If there are several, the last one in this list is reported.
const (
	Healthy        Cause = iota
	CommitStalled        // there is a leader, but new entries do not commit
	DiskFull             // writes are rejected, but deletes still fit into preallocated space
	SnapshotFailed       // the member needs a snapshot, and the last transfer failed
	OutOfSpace           // entries do not fit into the raft log or the state machine
	ApplyStalled         // committed entries are not being applied
	LogStalled           // a write to the raft log does not return
	Diverged             // a majority of the voters has different data
)

// String describes the cause for operators. It is empty for Healthy.
func (c Cause) String() string {
	return [...]string{
		CommitStalled:  "the cluster does not commit writes: a majority of its members does not store new raft entries",
		DiskFull:       "the disk is full: writes are rejected until space is freed",
		SnapshotFailed: "this member is behind the cluster and failed to receive a snapshot",
		OutOfSpace:     "the disk is full: this member cannot store new raft entries",
		ApplyStalled:   "this member has stopped applying committed entries; its data disk may be stalled",
		LogStalled:     "the disk of the raft log is stalled",
		Diverged:       "this member's data differs from the majority's",
	}[c]
}

// severity ranks causes so that members can compare them. The values are sent to other members.
type severity uint64

const (
	working  severity = 0
	degraded severity = 1 // follows the cluster, and serves reads and deletes
	disabled severity = 2 // does not follow the cluster
	stuck    severity = 3 // only sent for a whole cluster, whose leader cannot commit
)

func (c Cause) severity() severity {
	switch c {
	case Healthy, CommitStalled: // the latter says nothing about which member is at fault
		return working
	case DiskFull:
		return degraded
	}
	return disabled
}

// Condition describes whether a member can do its job. A member that is merely slow is Healthy.
type Condition struct {
	Cause Cause
	// Withdrawn means that other members can serve clients better than this member, so clients should use them.
	Withdrawn bool
}

// These periods are in election timeouts.
const (
	// applyStallTimeouts is how long committed entries may wait without any being applied. It is generous
	// because a single entry, such as a delete of millions of keys, can take seconds.
	applyStallTimeouts = 10
	// shortageMemory is how long a lack of space counts after an entry last failed to fit. A leader
	// resends entries with each heartbeat, so a lasting shortage is seen again much sooner.
	shortageMemory = 2
	// electionGrace covers an election, which takes up to two timeouts. A member with a problem waits
	// this long before it campaigns, and stays withdrawn this long without hearing from a leader.
	electionGrace = 3
	// stallMemory is how long a follower keeps reporting a stalled raft log to its leader. A slow disk
	// counts as stalled only near the end of each write. Without this memory, its member would look
	// healthy most of the time, and equally slow members would pass the leadership around.
	stallMemory = 3
)

// stallTimeoutTicks returns the request timeout in ticks. It is how long a stall may last before the member
// gives up on it. Stalls often end by themselves, and until then the waiting requests can still succeed.
func (r *Replica) stallTimeoutTicks() int {
	return 2*r.cfg.ElectionTicks + int(5*time.Second/r.cfg.Tick)
}

// conditionWatch holds the inputs from which the condition is derived. Times are values of Replica.ticks.
type conditionWatch struct {
	// Set by any goroutine.
	diskFull     atomic.Bool
	diverged     atomic.Bool
	logExhausted atomic.Bool   // an entry is waiting for a new log segment; cleared by each tick
	stuckBelow   atomic.Uint64 // applying this index ends SnapshotFailed
	published    atomic.Pointer[Condition]

	// Guarded by the raft lock. Unlike the published condition, the embedded Condition keeps its cause when
	// the member is merely slow.
	Condition
	shortSince, shortUntil int    // the current shortage of space
	stallReportedUntil     int    // see stallMemory
	applied                uint64 // the applied index at appliedAt
	appliedAt              int    // when applying last advanced or had nothing to do
	committed              uint64 // the commit index at committedAt
	committedAt            int    // when committing last advanced, had nothing to do, or had no leader
	commitStalled          bool   // set even if Cause reports something more serious
	followers              map[base.MemberID]report
	cluster                report // from the leader's last heartbeat
	clusterHealthierFor    int    // consecutive ticks in which the cluster was better off
	clusterHealthierAt     int    // the last of these ticks
	logMovedAt             int    // when the raft log was last not stalled

	rejectedAt map[base.MemberID]int // when each member last rejected a snapshot; see SnapshotRejected
}

// report is a severity that another member sent, and the tick at which it arrived.
type report struct {
	severity severity
	at       int
}

// Condition returns this member's condition as of the last tick.
func (r *Replica) Condition() Condition {
	if c := r.condition.published.Load(); c != nil {
		return *c
	}
	return Condition{}
}

// SetDiskFull records whether this member is rejecting writes for lack of disk space.
func (r *Replica) SetDiskFull(full bool) { r.condition.diskFull.Store(full) }

// SetDiverged records whether a majority of the voters has different data. A diverged member withdraws on
// the next tick, regardless of the other members' health, because wrong responses are worse than none.
func (r *Replica) SetDiverged(diverged bool) { r.condition.diverged.Store(diverged) }

// SnapshotNotReceived reports that the transfer of a snapshot to this member failed. The member
// counts as disabled until it applies something again. It does not wait for the snapshot's index,
// because nothing has verified that number.
func (r *Replica) SnapshotNotReceived(index base.Index) {
	r.condition.stuckBelow.Store(uint64(min(index, r.Applied()+1)))
}

// noteShortage records that an entry did not fit on the disk.
func (r *Replica) noteShortage() {
	c := &r.condition
	if r.ticks >= c.shortUntil {
		c.shortSince = r.ticks
	}
	c.shortUntil = r.ticks + shortageMemory*r.cfg.ElectionTicks
}

// isOutOfSpace reports whether entries have failed to fit for half an election timeout. A shorter
// shortage is normal on a small disk, and ends when a checkpoint has released old files.
func (r *Replica) isOutOfSpace() bool {
	c := &r.condition
	lastSeen := c.shortUntil - shortageMemory*r.cfg.ElectionTicks
	return r.ticks < c.shortUntil && lastSeen-c.shortSince >= r.cfg.ElectionTicks/2
}

// isCommitStalled reports whether entries have waited for a request timeout without any being
// committed. Followers also take the leader's word for it, because the entries may never reach their logs.
func (r *Replica) isCommitStalled() bool {
	c := &r.condition
	commit := r.commit.Load()
	waiting := commit < r.lastQueued || r.isOutOfSpace() // entries that do not fit wait outside the log
	if commit != c.committed || !waiting || r.state.Leader == 0 {
		c.committed, c.committedAt = commit, r.ticks
	}
	if r.isRecent(c.cluster) && c.cluster.severity == stuck {
		return true
	}
	return r.ticks-c.committedAt > r.stallTimeoutTicks()
}

// diagnose returns the most serious cause that applies now, apart from LogStalled.
func (r *Replica) diagnose() Cause {
	c := &r.condition
	if c.logExhausted.Swap(false) {
		r.noteShortage()
	}
	applied := r.applied.Load()
	if applied != c.applied || applied >= r.commit.Load() {
		c.applied, c.appliedAt = applied, r.ticks
	}
	c.commitStalled = r.isCommitStalled()
	switch {
	case r.ticks-c.appliedAt > applyStallTimeouts*r.cfg.ElectionTicks:
		return ApplyStalled
	case r.isOutOfSpace():
		return OutOfSpace
	case applied < c.stuckBelow.Load():
		return SnapshotFailed
	case c.diskFull.Load():
		return DiskFull
	case c.commitStalled:
		return CommitStalled
	}
	return Healthy
}

// updateCondition recomputes and publishes this member's condition. It runs on each tick.
func (r *Replica) updateCondition() {
	c := &r.condition
	other := r.diagnose()
	c.Cause = other
	if r.logStalled {
		c.Cause = LogStalled
		c.stallReportedUntil = r.ticks + stallMemory*r.cfg.ElectionTicks
	} else {
		c.logMovedAt = r.ticks
	}
	if c.diverged.Load() {
		c.Cause = Diverged
	}
	if r.isClusterHealthier() {
		c.clusterHealthierFor++
		c.clusterHealthierAt = r.ticks
	} else {
		c.clusterHealthierFor = 0
	}
	switch {
	case c.Cause == Diverged:
		c.Withdrawn = true
	case c.Cause.severity() == working || r.ticks-c.clusterHealthierAt > electionGrace*r.cfg.ElectionTicks:
		c.Withdrawn = false
	case c.clusterHealthierFor > r.withdrawalTicks():
		c.Withdrawn = true
	}
	now := c.Condition
	if r.isMerelySlow(other) {
		now = Condition{}
	}
	if now == r.Condition() {
		return
	}
	c.published.Store(&now)
	if r.cfg.Hooks.ConditionChanged != nil {
		r.cfg.Hooks.ConditionChanged()
	}
}

// isMerelySlow reports whether the raft log is stalled but clients have no reason to switch to another member:
// nothing else is wrong, the cluster still commits, and the cluster has not been better off than this member
// for long.
func (r *Replica) isMerelySlow(other Cause) bool {
	c := &r.condition
	return r.logStalled && other == Healthy && !c.Withdrawn && c.clusterHealthierFor <= r.cfg.ElectionTicks
}

// withdrawalTicks returns how long the cluster must be better off before this member withdraws.
func (r *Replica) withdrawalTicks() int {
	if cause := r.condition.Cause; cause == LogStalled || cause == ApplyStalled {
		return r.stallTimeoutTicks()
	}
	return 2 * r.cfg.ElectionTicks
}

// isClusterHealthier reports whether this member follows a leader that, together with a quorum, is better
// off than this member. A cluster that commits, however slowly, is better off than a member whose raft
// log has not moved for a request timeout.
func (r *Replica) isClusterHealthier() bool {
	c := &r.condition
	own := c.Cause.severity()
	if r.ticks-c.logMovedAt > r.stallTimeoutTicks() {
		own = stuck
	}
	return !r.state.IsLeader && r.state.Leader != 0 && r.isRecent(c.cluster) && c.cluster.severity < own
}

func (r *Replica) isRecent(rep report) bool { return r.ticks-rep.at <= r.cfg.ElectionTicks }

// defersCampaign reports whether this member leaves the next election to healthier members. It does
// campaign eventually, because the others may be no healthier, or this member may have the longest log.
func (r *Replica) defersCampaign() bool {
	own := r.condition.Cause.severity()
	if own == working || r.state.IsLeader {
		return false
	}
	timeouts := electionGrace + int(own-degraded)
	return r.ticks-r.condition.cluster.at <= timeouts*r.cfg.ElectionTicks
}

// readSeverity records the severity carried by a heartbeat or a heartbeat response.
func (r *Replica) readSeverity(m *pb.Message) {
	c := &r.condition
	if m.GetTerm() < uint64(r.state.Term) {
		return
	}
	rep := report{severity: min(severity(m.GetRejectHint()), stuck), at: r.ticks}
	switch m.GetType() {
	case pb.MsgHeartbeat:
		c.cluster = rep
	case pb.MsgHeartbeatResp:
		if !slices.Contains(r.conf.GetVoters(), m.GetFrom()) && !slices.Contains(r.conf.GetLearners(), m.GetFrom()) {
			return
		}
		if c.followers == nil {
			c.followers = map[base.MemberID]report{}
		}
		rep.severity = min(rep.severity, disabled)
		c.followers[base.MemberID(m.GetFrom())] = rep
	}
}

// writeSeverity adds the severity to an outgoing heartbeat or heartbeat response.
func (r *Replica) writeSeverity(m *pb.Message) {
	s := working
	switch m.GetType() {
	case pb.MsgHeartbeat:
		s = max(r.condition.Cause.severity(), r.quorumSeverity(r.condition.Cause.severity()))
		if r.condition.commitStalled {
			s = stuck
		}
	case pb.MsgHeartbeatResp:
		s = r.condition.Cause.severity()
		if r.ticks < r.condition.stallReportedUntil {
			s = disabled
		}
	}
	if s != working {
		m.RejectHint = proto.Uint64(uint64(s))
	}
}

// severityOf returns the severity that another voter last reported to this leader. A voter that does not
// respond counts as disabled.
func (r *Replica) severityOf(id base.MemberID) severity {
	rep, ok := r.condition.followers[id]
	if !ok || !r.isRecent(rep) {
		return disabled
	}
	return rep.severity
}

// quorumSeverity returns the worst severity in the healthiest quorum of voters. The argument is used as
// this member's severity.
func (r *Replica) quorumSeverity(own severity) severity {
	voters := r.conf.GetVoters()
	var count [disabled + 1]int
	for _, id := range voters {
		if base.MemberID(id) == r.cfg.ID {
			count[own]++
		} else {
			count[r.severityOf(base.MemberID(id))]++
		}
	}
	switch quorum := len(voters)/2 + 1; {
	case count[working] >= quorum:
		return working
	case count[working]+count[degraded] >= quorum:
		return degraded
	}
	return disabled
}
