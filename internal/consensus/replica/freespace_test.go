package replica

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"go.etcd.io/raft/v3"
)

// fill limits the log's free space, which is otherwise unlimited.
func (l *memLog) fill(bytes int64) { l.set(func(l *memLog) { l.full, l.free = true, bytes }) }
func (l *memLog) empty()           { l.set(func(l *memLog) { l.full = false }) }

// TestFullLogAlone checks that proposals wait for space in order, and that the member keeps running.
func TestFullLogAlone(t *testing.T) {
	n := alone(t)
	c := &cluster{t: t, nodes: []*node{n}}
	propose(t, n.Replica, "warm")
	n.machine.untilApplied("warm")
	n.log.fill(10 * (recordBytes + 3))
	for i := range 50 {
		propose(t, n.Replica, fmt.Sprintf("%03d", i))
	}
	n.machine.untilApplied("009")
	c.tickUntil("the machine to be asked for space", func() bool { return n.machine.full.Load() > 1 })
	if got := n.machine.data(); len(got) != 11 {
		t.Fatalf("%d entries were applied, want the 11 that fit", len(got))
	}
	p, _ := propose(t, n.Replica, "given up")
	if !p.Withdraw() {
		t.Fatal("a proposal that waits for space could not be withdrawn")
	}
	n.log.empty()
	c.tickUntil("the rest", func() bool { return n.hasApplied("049") })
	for i, d := range n.machine.data()[1:] {
		if d != fmt.Sprintf("%03d", i) {
			t.Fatalf("applied %q at position %d, want the entries in order", d, i)
		}
	}
}

// TestLargeEntry checks that an entry larger than the known free space is accepted if the next segment exists
// and no other entry is queued.
func TestLargeEntry(t *testing.T) {
	l := logSpace{bytes: 1000, spare: true}
	if !l.take(5000) || l.take(1) || !l.short {
		t.Fatalf("space = %+v, want the spare segment to admit exactly one entry", l)
	}
	l = (logSpace{bytes: 1000, spare: true})
	if !l.take(500) || !l.take(300) || l.take(300) {
		t.Fatalf("space = %+v, want the first two entries to fit, but not the third", l)
	}
	l = (logSpace{bytes: 1000})
	if l.take(5000) || !l.take(500) {
		t.Fatalf("space = %+v, want only the small entry to fit", l)
	}
	l = (logSpace{})
	if !l.takeAll(nil) || l.short {
		t.Fatal("a message without entries should need no space")
	}
}

// TestFullLogInCluster checks that a follower or leader with a full log does not stop and does not block the
// others. It catches up when there is space again.
func TestFullLogInCluster(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	c.proposeUntil(l, "warm", c.nodes...)
	follower := c.others(l)[0]
	follower.log.fill(0)
	for i := range 20 {
		c.proposeUntil(l, fmt.Sprint("without one follower ", i), l, c.others(l)[1])
	}
	if follower.hasApplied("without one follower 19") {
		t.Fatal("applied an entry that did not fit")
	}
	follower.log.empty()
	c.tickUntil("the follower to catch up", func() bool { return follower.hasApplied("without one follower 19") })

	l = c.leader()
	l.log.fill(0)
	propose(t, c.others(l)[0].Replica, "through a follower")
	propose(t, l.Replica, "at the leader")
	c.tickUntil("the leader to ask for space", func() bool { return l.machine.full.Load() > 3 })
	l.log.empty()
	c.tickUntil("both", func() bool {
		for _, n := range c.nodes {
			if !n.hasApplied("through a follower") || !n.hasApplied("at the leader") {
				return false
			}
		}
		return true
	})
	for _, n := range c.nodes {
		n.machine.mu.Lock()
		if n.machine.failure != nil {
			t.Errorf("member %d stopped: %v", n.cfg.ID, n.machine.failure)
		}
		n.machine.mu.Unlock()
	}
	c.agree()
}

// TestFullMachine checks that an entry that does not fit into the machine stays out of the log, and that
// entries that need no space are accepted.
func TestFullMachine(t *testing.T) {
	n := alone(t)
	c := &cluster{t: t, nodes: []*node{n}}
	propose(t, n.Replica, "warm")
	n.machine.untilApplied("warm")
	n.machine.leave(10)
	_, rejected := propose(t, n.Replica, "more than ten bytes")
	if err := await(t, rejected, "a refusal"); !errors.Is(err, ErrNoSpace) {
		t.Fatalf("the proposal was rejected with %v, want %v", err, ErrNoSpace)
	}
	propose(t, n.Replica, "small")
	propose(t, n.Replica, "free of charge")
	c.tickUntil("what fits", func() bool { return n.hasApplied("small") && n.hasApplied("free of charge") })
	if n.hasApplied("more than ten bytes") {
		t.Fatal("applied an entry that did not fit")
	}
}

// TestFullMachineInCluster checks that a full follower drops entries and catches up later, and that a full
// leader transfers the leadership.
func TestFullMachineInCluster(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	c.proposeUntil(l, "warm", c.nodes...)
	follower := c.others(l)[0]
	follower.machine.leave(0)
	for i := range 20 {
		c.proposeUntil(l, fmt.Sprint("without one follower ", i), l, c.others(l)[1])
	}
	if follower.hasApplied("without one follower 19") {
		t.Fatal("applied an entry that did not fit")
	}
	follower.machine.leave(1 << 40)
	c.tickUntil("the follower to catch up", func() bool { return follower.hasApplied("without one follower 19") })

	l = c.leader()
	l.machine.leave(0)
	other := c.others(l)[0]
	c.tickUntil("another leader", func() bool {
		propose(t, other.Replica, "through a follower")
		return !l.State().IsLeader
	})
	l.machine.leave(1 << 40)
	c.tickUntil("all", func() bool {
		for _, n := range c.nodes {
			if !n.hasApplied("through a follower") {
				return false
			}
		}
		return true
	})
	c.agree()
}

// TestReplayUsesSpace checks that space is reserved in the machine for entries that are unapplied at startup.
func TestReplayUsesSpace(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "stored")
	n.machine.untilApplied("stored")
	n.Stop()
	n.machine = newMachine(t)
	n.machine.leave(1000)
	n.build(t, nil, func(c *Config) {
		c.HardState, c.Last, c.Entries, c.Applied = n.log.hard, n.log.last(), n.log.ents, 1
	})
	n.measureSpace()
	if want := 1000 - entriesBytes(n.log.ents[1:]); n.space.bytes != want {
		t.Errorf("free space = %d bytes, want %d", n.space.bytes, want)
	}
}

// TestFullBacklog checks that proposals wait, and are neither rejected nor lost, while the leader has too many
// entries that are not applied.
func TestFullBacklog(t *testing.T) {
	const entries = 4
	c := newCluster(t, func(c *Config) { c.MaxBacklogBytes = entries * (recordBytes + 3) })
	l := c.leader()
	c.proposeUntil(l, "warm", c.nodes...)
	follower := c.others(l)[0]
	block := make(chan struct{})
	unblock := sync.OnceFunc(func() { close(block) })
	defer unblock()
	l.machine.mu.Lock()
	l.machine.block = block
	l.machine.mu.Unlock()
	for i := range 20 {
		propose(t, l.Replica, fmt.Sprintf("l%02d", i))
	}
	follower.machine.untilApplied("l00")
	for i := range 20 {
		propose(t, follower.Replica, fmt.Sprintf("f%02d", i))
	}
	unapplied := make(chan uint64)
	l.Do(func(*raft.RawNode) { unapplied <- l.lastQueued - l.applied.Load() })
	if got := <-unapplied; got > entries {
		t.Errorf("the leader has %d entries that are not applied, want at most %d", got, entries)
	}
	unblock()
	for i := range 20 {
		l.machine.untilApplied(fmt.Sprintf("l%02d", i))
		l.machine.untilApplied(fmt.Sprintf("f%02d", i))
	}
}
