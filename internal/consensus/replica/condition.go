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
func (c *conditionWatch) stallTimeoutTicks() int {
	return 2*c.cfg.ElectionTicks + int(5*time.Second/c.cfg.Tick)
}

// conditionWatch derives this member's condition from what the replica observes, and keeps the severities that
// the other members report. Times are values of Replica.ticks.
type conditionWatch struct {
	cfg *Config

	// Set by any goroutine.
	diskFull     atomic.Bool
	diverged     atomic.Bool
	logExhausted atomic.Bool   // an entry is waiting for a new log segment; cleared by each tick
	stuckBelow   atomic.Uint64 // applying this index ends SnapshotFailed
	published    atomic.Pointer[Condition]

	// Guarded by the raft lock. Unlike the published condition, the embedded Condition keeps its cause when
	// the member is merely slow.
	Condition
	ticks                  int    // as of the last update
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

// observation is the state of the replica at a tick.
type observation struct {
	ticks                       int
	state                       State
	commit, applied, lastQueued uint64
	logStalled                  bool
}

// report is a severity that another member sent, and the tick at which it arrived.
type report struct {
	severity severity
	at       int
}

// Condition returns this member's condition as of the last tick.
func (r *Replica) Condition() Condition { return r.condition.load() }

func (c *conditionWatch) load() Condition {
	if published := c.published.Load(); published != nil {
		return *published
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
func (c *conditionWatch) noteShortage() {
	if c.ticks >= c.shortUntil {
		c.shortSince = c.ticks
	}
	c.shortUntil = c.ticks + shortageMemory*c.cfg.ElectionTicks
}

// isOutOfSpace reports whether entries have failed to fit for half an election timeout. A shorter
// shortage is normal on a small disk, and ends when a checkpoint has released old files.
func (c *conditionWatch) isOutOfSpace() bool {
	lastSeen := c.shortUntil - shortageMemory*c.cfg.ElectionTicks
	return c.ticks < c.shortUntil && lastSeen-c.shortSince >= c.cfg.ElectionTicks/2
}

// isCommitStalled reports whether entries have waited for a request timeout without any being
// committed. Followers also take the leader's word for it, because the entries may never reach their logs.
func (c *conditionWatch) isCommitStalled(o observation) bool {
	waiting := o.commit < o.lastQueued || c.isOutOfSpace() // entries that do not fit wait outside the log
	if o.commit != c.committed || !waiting || o.state.Leader == 0 {
		c.committed, c.committedAt = o.commit, c.ticks
	}
	if c.isRecent(c.cluster) && c.cluster.severity == stuck {
		return true
	}
	return c.ticks-c.committedAt > c.stallTimeoutTicks()
}

// diagnose returns the most serious cause that applies now, apart from LogStalled.
func (c *conditionWatch) diagnose(o observation) Cause {
	if c.logExhausted.Swap(false) {
		c.noteShortage()
	}
	if o.applied != c.applied || o.applied >= o.commit {
		c.applied, c.appliedAt = o.applied, c.ticks
	}
	c.commitStalled = c.isCommitStalled(o)
	switch {
	case c.ticks-c.appliedAt > applyStallTimeouts*c.cfg.ElectionTicks:
		return ApplyStalled
	case c.isOutOfSpace():
		return OutOfSpace
	case o.applied < c.stuckBelow.Load():
		return SnapshotFailed
	case c.diskFull.Load():
		return DiskFull
	case c.commitStalled:
		return CommitStalled
	}
	return Healthy
}

// update recomputes and publishes this member's condition. It runs on each tick.
func (c *conditionWatch) update(o observation) {
	c.ticks = o.ticks
	other := c.diagnose(o)
	c.Cause = other
	if o.logStalled {
		c.Cause = LogStalled
		c.stallReportedUntil = c.ticks + stallMemory*c.cfg.ElectionTicks
	} else {
		c.logMovedAt = c.ticks
	}
	if c.diverged.Load() {
		c.Cause = Diverged
	}
	if c.isClusterHealthier(o.state) {
		c.clusterHealthierFor++
		c.clusterHealthierAt = c.ticks
	} else {
		c.clusterHealthierFor = 0
	}
	switch {
	case c.Cause == Diverged:
		c.Withdrawn = true
	case c.Cause.severity() == working || c.ticks-c.clusterHealthierAt > electionGrace*c.cfg.ElectionTicks:
		c.Withdrawn = false
	case c.clusterHealthierFor > c.withdrawalTicks():
		c.Withdrawn = true
	}
	now := c.Condition
	if c.isMerelySlow(o, other) {
		now = Condition{}
	}
	if now == c.load() {
		return
	}
	c.published.Store(&now)
	if c.cfg.Hooks.ConditionChanged != nil {
		c.cfg.Hooks.ConditionChanged()
	}
}

// isMerelySlow reports whether the raft log is stalled but clients have no reason to switch to another member:
// nothing else is wrong, the cluster still commits, and the cluster has not been better off than this member
// for long.
func (c *conditionWatch) isMerelySlow(o observation, other Cause) bool {
	return o.logStalled && other == Healthy && !c.Withdrawn && c.clusterHealthierFor <= c.cfg.ElectionTicks
}

// withdrawalTicks returns how long the cluster must be better off before this member withdraws.
func (c *conditionWatch) withdrawalTicks() int {
	if cause := c.Cause; cause == LogStalled || cause == ApplyStalled {
		return c.stallTimeoutTicks()
	}
	return 2 * c.cfg.ElectionTicks
}

// isClusterHealthier reports whether this member follows a leader that, together with a quorum, is better
// off than this member. A cluster that commits, however slowly, is better off than a member whose raft
// log has not moved for a request timeout.
func (c *conditionWatch) isClusterHealthier(st State) bool {
	own := c.Cause.severity()
	if c.ticks-c.logMovedAt > c.stallTimeoutTicks() {
		own = stuck
	}
	return !st.IsLeader && st.Leader != 0 && c.isRecent(c.cluster) && c.cluster.severity < own
}

func (c *conditionWatch) isRecent(rep report) bool { return c.ticks-rep.at <= c.cfg.ElectionTicks }

// defersCampaign reports whether this member leaves the next election to healthier members. It does
// campaign eventually, because the others may be no healthier, or this member may have the longest log.
func (c *conditionWatch) defersCampaign(st State) bool {
	own := c.Cause.severity()
	if own == working || st.IsLeader {
		return false
	}
	timeouts := electionGrace + int(own-degraded)
	return c.ticks-c.cluster.at <= timeouts*c.cfg.ElectionTicks
}

// readSeverity records the severity carried by a heartbeat or a heartbeat response.
func (c *conditionWatch) readSeverity(m *pb.Message, st State, conf *pb.ConfState) {
	if m.GetTerm() < uint64(st.Term) {
		return
	}
	rep := report{severity: min(severity(m.GetRejectHint()), stuck), at: c.ticks}
	switch m.GetType() {
	case pb.MsgHeartbeat:
		c.cluster = rep
	case pb.MsgHeartbeatResp:
		if !slices.Contains(conf.GetVoters(), m.GetFrom()) && !slices.Contains(conf.GetLearners(), m.GetFrom()) {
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
func (c *conditionWatch) writeSeverity(m *pb.Message, conf *pb.ConfState) {
	s := working
	switch m.GetType() {
	case pb.MsgHeartbeat:
		s = max(c.Cause.severity(), c.quorumSeverity(conf, c.Cause.severity()))
		if c.commitStalled {
			s = stuck
		}
	case pb.MsgHeartbeatResp:
		s = c.Cause.severity()
		if c.ticks < c.stallReportedUntil {
			s = disabled
		}
	}
	if s != working {
		m.RejectHint = proto.Uint64(uint64(s))
	}
}

// severityOf returns the severity that another voter last reported to this leader. A voter that does not
// respond counts as disabled.
func (c *conditionWatch) severityOf(id base.MemberID) severity {
	rep, ok := c.followers[id]
	if !ok || !c.isRecent(rep) {
		return disabled
	}
	return rep.severity
}

// quorumSeverity returns the worst severity in the healthiest quorum of voters. The own argument is used as
// this member's severity.
func (c *conditionWatch) quorumSeverity(conf *pb.ConfState, own severity) severity {
	voters := conf.GetVoters()
	var count [disabled + 1]int
	for _, id := range voters {
		if base.MemberID(id) == c.cfg.ID {
			count[own]++
		} else {
			count[c.severityOf(base.MemberID(id))]++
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
