package replica

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// stallDisk makes the next writes of n wait until the returned function is called.
func (n *node) stallDisk() (resume func()) {
	stall := make(chan struct{})
	n.log.set(func(l *memLog) { l.stall = stall })
	resume = sync.OnceFunc(func() {
		n.log.set(func(l *memLog) { l.stall = nil })
		close(stall)
	})
	n.machine.t.Cleanup(resume) // otherwise the replica could not stop
	return resume
}

// stallHooks count what the members report, by ID.
type stallHooks struct{ stalled, over, late [4]atomic.Int32 }

func (h *stallHooks) adjust(c *Config) {
	c.Hooks = Hooks{
		DiskStalled: func(stalled bool) {
			if stalled {
				h.stalled[c.ID].Add(1)
			} else {
				h.over[c.ID].Add(1)
			}
		},
		HeartbeatLate: func() { h.late[c.ID].Add(1) },
	}
}

// TestLeaderWithStalledDisk checks that the leader transfers the leadership, and its proposals are not lost.
func TestLeaderWithStalledDisk(t *testing.T) {
	var h stallHooks
	c := newCluster(t, h.adjust)
	old := c.leader()
	c.proposeUntil(old, "before", c.nodes...)
	resume := old.stallDisk()
	var asked atomic.Bool
	c.setFilter(func(m *pb.Message) bool {
		if m.GetType() == pb.MsgTimeoutNow && base.MemberID(m.GetFrom()) == old.id {
			asked.Store(true)
		}
		return true
	})
	propose(t, old.Replica, "on two disks of three")
	for _, n := range c.others(old) {
		c.tickUntil("it to be applied", func() bool { return n.hasApplied("on two disks of three") })
	}
	c.tickUntil("another leader", func() bool {
		return c.others(old)[0].State().IsLeader || c.others(old)[1].State().IsLeader
	})
	for i := range 5 {
		c.proposeUntil(c.leaderAmong(c.others(old)), fmt.Sprint("without it ", i), c.others(old)...)
	}
	if !asked.Load() {
		t.Error("it did not start a leadership transfer")
	}
	stalled, over := &h.stalled[old.id], &h.over[old.id]
	if old.State().IsLeader || stalled.Load() != over.Load()+1 {
		t.Errorf("state %+v, %d stalls reported, %d ended; want a non-leader with one ongoing stall",
			old.State(), stalled.Load(), over.Load())
	}
	resume()
	c.proposeUntil(c.leader(), "with it", c.nodes...)
	c.tickUntil("the end of the stall", func() bool { return over.Load() == stalled.Load() })
	c.agree()
}

func (c *cluster) leaderAmong(nodes []*node) (l *node) {
	c.tickUntil("a leader", func() bool {
		for _, n := range nodes {
			if n.State().IsLeader {
				l = n
			}
		}
		return l != nil
	})
	return l
}

// TestStalledLeaderFallsSilent drops the message that transfers the leadership. Then the leader
// stops its heartbeats.
func TestStalledLeaderFallsSilent(t *testing.T) {
	c := newCluster(t, nil)
	old := c.leader()
	c.proposeUntil(old, "before", c.nodes...)
	c.setFilter(func(m *pb.Message) bool { return m.GetType() != pb.MsgTimeoutNow })
	resume := old.stallDisk()
	propose(t, old.Replica, "stalls")
	c.proposeUntil(c.leaderAmong(c.others(old)), "elected", c.others(old)...)
	resume()
	c.proposeUntil(c.leader(), "with it", c.nodes...)
	c.agree()
}

// TestStalledAlone checks that a single voter, which cannot transfer the leadership, continues when its
// disk recovers.
func TestStalledAlone(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "before")
	n.machine.untilApplied("before")
	resume := n.stallDisk()
	propose(t, n.Replica, "stalls")
	for range 50 {
		n.clock.Advance(100 * time.Millisecond)
		n.settle(t)
	}
	if !n.State().IsLeader || n.hasApplied("stalls") {
		t.Errorf("State = %+v, want the member to keep leading without applying the stalled entry", n.State())
	}
	resume()
	n.machine.untilApplied("stalls")
}

// TestStalledFollower checks that a follower with a stalled disk does not campaign without a leader, and
// ignores a leadership transfer to it.
func TestStalledFollower(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	c.proposeUntil(l, "before", c.nodes...)
	stalled := c.others(l)[0]
	resume := stalled.stallDisk()
	propose(t, l.Replica, "stalls it")
	c.tickUntil("its write to begin", func() (begun bool) {
		stalled.log.set(func(l *memLog) { begun = l.stalled })
		return begun
	})
	for range 15 { // longer than the election timeout, but with a leader
		for _, n := range c.nodes {
			n.clock.Advance(100 * time.Millisecond)
			n.settle(t)
		}
	}
	var campaigns atomic.Int32
	c.setFilter(func(m *pb.Message) bool {
		if (m.GetType() == pb.MsgPreVote || m.GetType() == pb.MsgVote) && base.MemberID(m.GetFrom()) == stalled.id {
			campaigns.Add(1)
		}
		return true
	})
	now := pb.MsgTimeoutNow
	stalled.Receive(&pb.Message{
		Type: &now,
		From: proto.Uint64(uint64(l.id)),
		To:   proto.Uint64(uint64(stalled.id)),
		Term: proto.Uint64(uint64(l.State().Term)),
	})
	stalled.settle(t)
	c.setCut(l.id, true)
	for range 50 {
		for _, n := range c.nodes {
			n.clock.Advance(100 * time.Millisecond)
			n.settle(t)
		}
	}
	if campaigns.Load() > 0 {
		t.Errorf("the member sent %d campaign messages, want none", campaigns.Load())
	}
	resume()
	c.proposeUntil(c.leaderAmong(c.others(l)), "after", c.others(l)...)
	c.setCut(l.id, false)
	c.proposeUntil(c.leader(), "all", c.nodes...)
	c.agree()
}

// TestLateHeartbeat checks that a heartbeat sent long after the previous heartbeat is reported.
func TestLateHeartbeat(t *testing.T) {
	var h stallHooks
	c := newCluster(t, h.adjust)
	l := c.leader()
	for range 3 {
		l.clock.Advance(100 * time.Millisecond)
		l.settle(t)
		l.settle(t)
	}
	before := h.late[l.id].Load()
	gate := make(chan struct{})
	l.Do(func(*raft.RawNode) { <-gate }) // the loop is blocked
	l.clock.Advance(time.Second)
	close(gate)
	l.settle(t)
	l.clock.Advance(100 * time.Millisecond)
	l.settle(t)
	l.settle(t)
	if n := h.late[l.id].Load() - before; n != 2 { // one to each follower
		t.Errorf("%d late heartbeats were reported, want 2", n)
	}
}
