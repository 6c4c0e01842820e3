package replica

import (
	"errors"
	"fmt"
	"testing"
)

// fill limits the room of the log. Without it there is plenty.
func (l *memLog) fill(bytes int64) { l.set(func(l *memLog) { l.full, l.room = true, bytes }) }
func (l *memLog) empty()           { l.set(func(l *memLog) { l.full = false }) }

// TestFullLogAlone: proposals wait for room in their order. The member does not stop.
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
	c.tickUntil("the machine to be asked for room", func() bool { return n.machine.full.Load() > 1 })
	if got := n.machine.data(); len(got) != 11 {
		t.Fatalf("%d entries were applied, there was room for 11", len(got))
	}
	p, _ := propose(t, n.Replica, "given up")
	if !p.Withdraw() {
		t.Fatal("a proposal that waits for room counts as proposed")
	}
	n.log.empty()
	c.tickUntil("the rest", func() bool { return n.hasApplied("049") })
	for i, d := range n.machine.data()[1:] {
		if d != fmt.Sprintf("%03d", i) {
			t.Fatalf("applied %q as number %d", d, i)
		}
	}
}

// TestLargeEntry: an entry larger than the known room is accepted if the next segment exists and no
// other entry is queued.
func TestLargeEntry(t *testing.T) {
	l := logRoom{bytes: 1000, spare: true}
	if !l.take(5000) || l.take(1) || !l.short {
		t.Fatalf("%+v", l)
	}
	l = (logRoom{bytes: 1000, spare: true})
	if !l.take(500) || !l.take(300) || l.take(300) {
		t.Fatalf("%+v", l)
	}
	l = (logRoom{bytes: 1000})
	if l.take(5000) || !l.take(500) {
		t.Fatalf("%+v", l)
	}
	l = (logRoom{})
	if !l.takeAll(nil) || l.short {
		t.Fatal("a message without entries needs no room")
	}
}

// TestFullLogInCluster: a follower or leader with a full log does not stop and does not block the
// others. It catches up when there is room.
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
		t.Fatal("applied what there was no room for")
	}
	follower.log.empty()
	c.tickUntil("the follower to catch up", func() bool { return follower.hasApplied("without one follower 19") })

	l = c.leader()
	l.log.fill(0)
	propose(t, c.others(l)[0].Replica, "through a follower")
	propose(t, l.Replica, "at the leader")
	c.tickUntil("the leader to ask for room", func() bool { return l.machine.full.Load() > 3 })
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

// TestFullMachine: an entry for which the machine has no room is not in the log. Entries that need
// no room are accepted.
func TestFullMachine(t *testing.T) {
	n := alone(t)
	c := &cluster{t: t, nodes: []*node{n}}
	propose(t, n.Replica, "warm")
	n.machine.untilApplied("warm")
	n.machine.leave(10)
	_, refused := propose(t, n.Replica, "more than ten bytes")
	if err := await(t, refused, "a refusal"); !errors.Is(err, ErrNoRoom) {
		t.Fatalf("refused with %v", err)
	}
	propose(t, n.Replica, "small")
	propose(t, n.Replica, "free of charge")
	c.tickUntil("what fits", func() bool { return n.hasApplied("small") && n.hasApplied("free of charge") })
	if n.hasApplied("more than ten bytes") {
		t.Fatal("applied what there was no room for")
	}
}

// TestFullMachineInCluster: a follower without room drops entries and catches up later. A leader
// without room transfers the leadership.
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
		t.Fatal("applied what there was no room for")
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

// TestReplayTakesRoom: after a start, the entries that are not applied yet have their room in the
// machine.
func TestReplayTakesRoom(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "stored")
	n.machine.untilApplied("stored")
	n.Stop()
	n.machine = newMachine(t)
	n.machine.leave(1000)
	n.build(t, nil, func(c *Config) {
		c.HardState, c.Last, c.Entries, c.Applied = n.log.hard, n.log.last(), n.log.ents, 1
	})
	n.measureRoom()
	if want := 1000 - entriesBytes(n.log.ents[1:]); n.space.bytes != want {
		t.Errorf("room for %d bytes, want %d", n.space.bytes, want)
	}
}
