package replica

import (
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// run lets n election timeouts pass on all members.
func (c *cluster) run(timeouts int) {
	for range timeouts * 10 {
		for _, n := range c.nodes {
			n.clock.Advance(100 * time.Millisecond)
			n.settle(c.t)
			runtime.Gosched() // otherwise the log and apply goroutines would fall behind the clock
		}
	}
}

// within fails the test unless f becomes true within the given number of election timeouts.
func (c *cluster) within(timeouts int, what string, f func() bool) {
	c.t.Helper()
	for range timeouts {
		if f() {
			return
		}
		c.run(1)
	}
	if !f() {
		c.t.Fatalf("waited %d election timeouts for %s", timeouts, what)
	}
}

// warmCluster returns a cluster in which all members have applied an entry, along with the cluster's leader.
func warmCluster(t *testing.T, adjust func(*Config)) (*cluster, *node) {
	c := newCluster(t, adjust)
	c.proposeUntil(c.leader(), "warm", c.nodes...)
	c.run(1)
	return c, c.leader()
}

// blockApply makes the machine hang until the returned function is called.
func (n *node) blockApply() (resume func()) {
	block := make(chan struct{})
	n.machine.mu.Lock()
	n.machine.block = block
	n.machine.mu.Unlock()
	var done atomic.Bool
	resume = func() {
		if !done.Swap(true) {
			close(block)
		}
	}
	n.machine.t.Cleanup(resume)
	return resume
}

// Whatever the cause, a leader that cannot do its job hands over and withdraws, and comes back when
// the cause is gone.
func TestSickLeaderHandsOverAndWithdraws(t *testing.T) {
	for cause, inflict := range map[Cause]func(n *node) (heal func()){
		DiskFull: func(n *node) func() {
			n.SetDiskFull(true)
			return func() { n.SetDiskFull(false) }
		},
		Diverged: func(n *node) func() {
			n.SetDiverged(true)
			return func() { n.SetDiverged(false) }
		},
		OutOfSpace: func(n *node) func() {
			n.log.fill(0)
			return n.log.empty
		},
		ApplyStalled: (*node).blockApply,
		LogStalled:   (*node).stallDisk,
	} {
		t.Run(cause.String(), func(t *testing.T) {
			c, sick := warmCluster(t, nil)
			heal := inflict(sick)
			propose(t, sick.Replica, "at the sick leader")
			want := Condition{Cause: cause, Withdrawn: true}
			c.within(30, "the leader to withdraw", func() bool { return sick.Condition() == want })
			for _, n := range c.others(sick) {
				if !n.hasApplied("at the sick leader") || n.Condition() != (Condition{}) {
					t.Errorf("member %d: applied %q in condition %+v, want the proposal and no cause",
						n.id, n.machine.data(), n.Condition())
				}
			}
			heal()
			c.proposeUntil(c.leader(), "healed", c.nodes...)
			c.within(5, "the member to recover", func() bool { return sick.Condition() == Condition{} })
			c.agree()
		})
	}
}

// A diverged leader must not send snapshots or expire leases, so it hands over even if the next leader
// needs it for a quorum.
func TestDivergedLeaderHandsOverWithoutHealthyQuorum(t *testing.T) {
	c, diverged := warmCluster(t, nil)
	healthy, stuck := c.others(diverged)[0], c.others(diverged)[1]
	stuck.SnapshotNotReceived(diverged.Applied() + 1000)
	c.run(1)
	diverged.SetDiverged(true)
	c.within(5, "the healthy member to lead", func() bool { return healthy.State().IsLeader })
	if got, want := diverged.Condition(), (Condition{Cause: Diverged, Withdrawn: true}); got != want {
		t.Errorf("condition of the former leader = %+v, want %+v", got, want)
	}
}

// A forwarded proposal that does not fit into the leader's state machine reaches the next leader.
func TestForwardedProposalSurvivesHandover(t *testing.T) {
	c, sick := warmCluster(t, nil)
	sick.machine.leave(0)
	f := c.others(sick)[0]
	propose(t, f.Replica, "forwarded once")
	c.within(5, "the proposal to be applied", func() bool { return f.hasApplied("forwarded once") })
}

func (n *node) isLogStalled() bool {
	n.raftMu.Lock()
	defer n.raftMu.Unlock()
	return n.logStalled
}

// Members whose disks are all slow stay ready for as long as their writes can still succeed.
func TestEquallySlowMembersStayReady(t *testing.T) {
	c, leader := warmCluster(t, nil)
	var resumes []func()
	for _, n := range c.nodes {
		resumes = append(resumes, n.stallDisk())
	}
	propose(t, leader.Replica, "slow everywhere")
	for _, n := range c.nodes {
		c.tickUntil("the write to begin", func() bool { return n.writing.Load() != nil })
	}
	c.run(3)
	for _, n := range c.nodes {
		if !n.isLogStalled() || n.Condition() != (Condition{}) {
			t.Errorf("member %d during a slow write: stalled is %v, condition %+v; want true and no cause",
				n.id, n.isLogStalled(), n.Condition())
		}
	}
	for _, n := range c.nodes {
		c.within(6, "an endless write to count", func() bool { return n.Condition() == Condition{Cause: LogStalled} })
	}
	for _, resume := range resumes {
		resume()
	}
}

// Heartbeats keep a leader in office, and reads work, even if none of its entries is ever stored.
func TestNoMemberIsReadyWhileNothingCommits(t *testing.T) {
	for _, lost := range []pb.MessageType{pb.MsgApp, pb.MsgAppResp} {
		t.Run(lost.String(), func(t *testing.T) {
			c, leader := warmCluster(t, nil)
			c.setFilter(func(m *pb.Message) bool { return m.GetType() != lost })
			propose(t, leader.Replica, "waits")
			want := Condition{Cause: CommitStalled}
			for _, n := range c.nodes {
				c.within(10, "the stall to count", func() bool { return n.Condition() == want })
			}
			c.setFilter(func(*pb.Message) bool { return true })
			for _, n := range c.nodes {
				c.within(5, "the member to recover", func() bool { return n.Condition() == Condition{} })
			}
		})
	}
}

// A full leader that has nobody to hand over to appends nothing, and its healthy follower must know.
func TestFollowerOfFullLeaderIsNotReady(t *testing.T) {
	c, leader := warmCluster(t, nil)
	absent, healthy := c.others(leader)[0], c.others(leader)[1]
	c.setCut(absent.id, true)
	c.run(2)
	leader.log.fill(0)
	propose(t, healthy.Replica, "does not fit")
	c.within(15, "the stall to count", func() bool { return healthy.Condition().Cause == CommitStalled })
	leader.log.empty()
	c.within(5, "the follower to recover", func() bool { return healthy.Condition() == Condition{} })
}

// Slow disks stall at different moments. The leader stays if the others have only just recovered.
func TestNoHandoverAmongSlowDisks(t *testing.T) {
	c, leader := warmCluster(t, nil)
	term := leader.State().Term
	isStalled := func(n *node) bool { return n.isLogStalled() }
	first, second := c.others(leader)[0], c.others(leader)[1]
	resumeFirst := first.stallDisk()
	resumeSecond := second.stallDisk()
	propose(t, leader.Replica, "stalls the followers")
	c.within(10, "the followers to stall", func() bool { return isStalled(first) && isStalled(second) })

	// The leader's write begins while the followers are still waiting, and ends after their writes.
	resumeLeader := leader.stallDisk()
	propose(t, leader.Replica, "stalls the leader")
	c.tickUntil("the leader's write to begin", func() bool { return leader.writing.Load() != nil })
	resumeFirst()
	resumeSecond()
	c.run(2)
	resumeLeader()
	c.proposeUntil(c.leader(), "recovered", c.nodes...)
	if got := c.leader().State().Term; got != term {
		t.Errorf("term after all disks were slow = %d, want %d", got, term)
	}
}

// The leader starts to write an entry before its followers do, so it notices a common stall first.
func TestNoHandoverBeforeFollowersReportStall(t *testing.T) {
	c, leader := warmCluster(t, nil)
	term := leader.State().Term
	follower := c.others(leader)[0]
	resumeLeader := leader.stallDisk()
	resumeFollower := follower.stallDisk()
	propose(t, leader.Replica, "stalls a majority")
	isWriting := func() bool { return leader.writing.Load() != nil && follower.writing.Load() != nil }
	c.tickUntil("both writes to begin", isWriting)
	c.run(2)
	resumeLeader()
	resumeFollower()
	c.proposeUntil(c.leader(), "recovered", c.nodes...)
	if got := c.leader().State().Term; got != term {
		t.Errorf("term after two of three disks stalled = %d, want %d", got, term)
	}
}

// If the first voter does not take over, the leader asks the next voter.
func TestHandoverTriesAnotherVoter(t *testing.T) {
	c, sick := warmCluster(t, nil)
	var deaf, asked atomic.Uint64
	c.setFilter(func(m *pb.Message) bool {
		if m.GetType() != pb.MsgTimeoutNow {
			return true
		}
		deaf.CompareAndSwap(0, m.GetTo())
		asked.Store(m.GetTo())
		return m.GetTo() != deaf.Load()
	})
	sick.SetDiskFull(true)
	c.tickUntil("the first attempt", func() bool { return deaf.Load() != 0 })
	_, rejected := propose(t, sick.Replica, "during the handover")
	c.within(5, "another leader", func() bool { return !sick.State().IsLeader })
	if got := uint64(c.leader().id); got == deaf.Load() || got != asked.Load() {
		t.Errorf("member %d leads, want the one that was asked after member %d", got, deaf.Load())
	}
	c.within(5, "the held proposal", func() bool { return sick.hasApplied("during the handover") || len(rejected) > 0 })
	if len(rejected) > 0 {
		t.Errorf("a proposal during the handover: got %v, want it held for the next leader", <-rejected)
	}
}

// Without a healthy quorum no member is better than the others, so nothing moves.
func TestNoHandoverWithoutHealthyQuorum(t *testing.T) {
	for _, full := range []int{2, 3} {
		t.Run(fmt.Sprint(full, " of 3 full"), func(t *testing.T) {
			c, l := warmCluster(t, nil)
			before := l.State()
			for _, n := range c.others(l)[:full-1] {
				n.SetDiskFull(true)
			}
			c.run(1)
			l.SetDiskFull(true)
			c.run(10)
			c.proposeUntil(l, "a delete", c.nodes...)
			if got := l.State(); got != before {
				t.Errorf("the leader's state: got %+v, want %+v", got, before)
			}
			for _, n := range c.nodes {
				if n.Condition().Withdrawn {
					t.Errorf("member %d has withdrawn, but the others cannot serve better", n.id)
				}
			}
			for _, n := range c.others(l) {
				n.SetDiskFull(false)
			}
			c.within(3, "a handover once the others have space", func() bool { return !l.State().IsLeader })
		})
	}
}

// A full follower declines the leadership. When the leader dies, it votes for the healthy member
// without campaigning, and takes its clients back because the quorum now depends on it.
func TestFullFollowerVotesButDoesNotLead(t *testing.T) {
	c, l := warmCluster(t, nil)
	full, healthy := c.others(l)[0], c.others(l)[1]
	full.SetDiskFull(true)
	c.within(5, "the follower to withdraw", func() bool { return full.Condition().Withdrawn })
	var campaigns atomic.Int32
	c.setFilter(func(m *pb.Message) bool {
		if (m.GetType() == pb.MsgPreVote || m.GetType() == pb.MsgVote) && base.MemberID(m.GetFrom()) == full.id {
			campaigns.Add(1)
		}
		return true
	})
	l.TransferLeader(full.id)
	c.run(2)
	c.setCut(l.id, true)
	c.within(5, "the healthy member to lead", func() bool { return healthy.State().IsLeader })
	if n := campaigns.Load(); n != 0 {
		t.Errorf("the full member requested %d votes, want 0", n)
	}
	c.within(5, "the follower to serve again", func() bool { return !full.Condition().Withdrawn })
}

// A cluster whose disks are all full still replaces a dead leader.
func TestFullClusterElects(t *testing.T) {
	c, l := warmCluster(t, nil)
	rest := c.others(l)
	for _, n := range rest {
		n.SetDiskFull(true)
	}
	c.run(1)
	c.setCut(l.id, true)
	c.within(30, "a new leader", func() bool { return rest[0].State().IsLeader || rest[1].State().IsLeader })
}

func TestFailedSnapshotCountsUntilProgress(t *testing.T) {
	c, l := warmCluster(t, nil)
	f := c.others(l)[0]
	f.SnapshotNotReceived(l.Applied() + 1000)
	want := Condition{Cause: SnapshotFailed, Withdrawn: true}
	c.within(5, "the follower to withdraw", func() bool { return f.Condition() == want })
	c.proposeUntil(l, "caught up", c.nodes...)
	c.within(1, "the follower to recover", func() bool { return f.Condition() == Condition{} })
}

func TestLeaderThatCannotSendSnapshotHandsOver(t *testing.T) {
	c, l := warmCluster(t, nil)
	needy, other := c.others(l)[0], c.others(l)[1]
	l.CannotSendSnapshot(needy.id)
	c.within(3, "the third member to lead", func() bool { return other.State().IsLeader })
}

func TestUnreadableEntryIsReplacedBySnapshot(t *testing.T) {
	c, l := warmCluster(t, func(cfg *Config) { cfg.CacheBytes = 1000 })
	lagging := c.others(l)[0]
	c.setCut(lagging.id, true)
	damaged := l.Applied() + 5
	for i := range 100 {
		propose(t, l.Replica, fmt.Sprintf("entry %050d", i))
	}
	c.proposeUntil(l, "last", c.others(lagging)...)
	for _, n := range c.others(lagging) {
		n.log.set(func(g *memLog) { g.damaged = damaged })
	}
	c.setCut(lagging.id, false)
	c.within(30, "the follower to catch up", func() bool { return lagging.hasApplied("last") })
	c.proposeUntil(c.leader(), "after", c.nodes...)
	c.agree()
}

// A member that cannot read an entry that it has yet to apply stops with the error.
func TestUnreadableUnappliedEntryStopsMember(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "stored")
	n.machine.untilApplied("stored")
	must(t, n.OnLog(func() error { return nil })) // writes the commit index
	n.Stop()
	n.machine, n.log.damaged = newMachine(t), n.log.last()
	n.build(t, nil, func(c *Config) { c.HardState, c.Last = n.log.hard, n.log.last() })
	n.Start()
	n.machine.until("the failure", func() bool { return n.machine.failure != nil })
	if !errors.Is(n.machine.failure, errDisk) {
		t.Errorf("the member stopped with %v, want %v", n.machine.failure, errDisk)
	}
}

// A member may reject every leader's snapshot, so each leader hands over only once.
func TestLeaderWithRejectedSnapshotHandsOverOnce(t *testing.T) {
	c, first := warmCluster(t, nil)
	needy, second := c.others(first)[0], c.others(first)[1]
	first.SnapshotRejected(needy.id)
	c.within(3, "the third member to lead", func() bool { return second.State().IsLeader })
	c.run(1)
	second.SnapshotRejected(needy.id)
	c.within(3, "the first leader to lead again", func() bool { return first.State().IsLeader })
	c.run(1)
	term := first.State().Term
	first.SnapshotRejected(needy.id)
	c.run(3)
	if got := first.State().Term; got != term {
		t.Errorf("term after another rejection = %d, want %d", got, term)
	}
}

func TestStalledFollowerWithdrawsFromImpairedClusterThatCommits(t *testing.T) {
	c, l := warmCluster(t, nil)
	stalled, other := c.others(l)[0], c.others(l)[1]
	l.SnapshotNotReceived(l.Applied() + 1)
	other.SnapshotNotReceived(other.Applied() + 1)
	l.blockApply()
	other.blockApply()
	stalled.stallDisk()
	propose(t, l.Replica, "committed by the other two")
	c.within(60, "the stalled follower to withdraw", func() bool { return stalled.Condition().Withdrawn })
}
