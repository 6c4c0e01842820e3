package replica

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

func addMember(typ pb.ConfChangeType, id base.MemberID) *pb.ConfChange {
	return &pb.ConfChange{Type: typ.Enum(), NodeId: proto.Uint64(uint64(id))}
}

// TestAloneAcrossMembership checks that a member is Alone only after an entry of its own term, and not while
// the entry that adds a member is applied.
func TestAloneAcrossMembership(t *testing.T) {
	c := newClusterOf(t, 2, 1, nil)
	n := c.nodes[0]
	if got := c.nodes[1].Alone(); got != NotAlone {
		t.Fatalf("Alone() of a member that is waiting to be added = %d, want NotAlone", got)
	}
	untilAlone := func(want VoterMode) {
		t.Helper()
		c.tickUntil(fmt.Sprint("aloneness ", want), func() bool { return n.Alone() == want })
	}
	untilAlone(Alone)
	n.machine.mu.Lock()
	n.machine.observe = func(e *pb.Entry) {
		if got := n.Alone(); e.GetType() == pb.EntryConfChange && got == Alone {
			t.Errorf("Alone() = %d while a configuration change is being applied, want anything but Alone", got)
		}
	}
	n.machine.mu.Unlock()
	c.change(pb.ConfChangeAddLearnerNode, 2, n)
	untilAlone(OnlyVoter)
	c.change(pb.ConfChangeAddNode, 2, n)
	if got := n.Alone(); got != NotAlone {
		t.Fatalf("Alone() with two voters = %d, want NotAlone", got)
	}
	c.change(pb.ConfChangeRemoveNode, 2, n)
	n.machine.mu.Lock()
	n.machine.observe = nil
	n.machine.mu.Unlock()
	untilAlone(Alone)
	n.Stop()
	if got := n.Alone(); got != NotAlone {
		t.Fatalf("Alone() after Stop = %d, want NotAlone", got)
	}
}

// TestAloneWithBrokenDisk checks that a member that cannot store entries is not Alone.
func TestAloneWithBrokenDisk(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "x")
	n.machine.untilApplied("x")
	n.log.set(func(l *memLog) { l.err = errDisk })
	propose(t, n.Replica, "y")
	n.machine.until("the failure", func() bool { return n.machine.failure != nil })
	if got := n.Alone(); got != NotAlone {
		t.Fatalf("Alone = %v, want NotAlone", got)
	}
}

// TestForwardedChangesOneByOne checks that if two changes reach the leader together, raft rejects the second
// one. It is proposed again later, without a tick.
func TestForwardedChangesOneByOne(t *testing.T) {
	c := newClusterOf(t, 5, 3, nil)
	l := c.leader()
	f := c.others(l)[0]
	block := make(chan struct{})
	l.machine.mu.Lock()
	l.machine.block = block
	l.machine.mu.Unlock()
	for _, id := range []base.MemberID{4, 5} {
		must(t, f.Propose(&Proposal{Conf: addMember(pb.ConfChangeAddLearnerNode, id)}))
	}
	for range 3 {
		f.settle(t)
		l.settle(t)
	}
	l.machine.mu.Lock()
	l.machine.block = nil
	l.machine.mu.Unlock()
	close(block)
	l.machine.until("both changes", func() bool {
		ls := l.machine.conf.GetLearners()
		return slices.Contains(ls, 4) && slices.Contains(ls, 5)
	})
}

// TestPostponedIsBounded checks that changes above the limit are dropped and counted.
func TestPostponedIsBounded(t *testing.T) {
	var mu sync.Mutex
	dropped := 0
	c := newClusterOf(t, 3, 3, func(cfg *Config) {
		cfg.Hooks.Dropped = func(pb.MessageType) {
			mu.Lock()
			dropped++
			mu.Unlock()
		}
	})
	c.setFilter(func(m *pb.Message) bool { return m.GetTo() != 9 })
	l := c.leader()
	block := make(chan struct{})
	l.machine.mu.Lock()
	l.machine.block = block
	l.machine.mu.Unlock()
	data, err := proto.Marshal(addMember(pb.ConfChangeAddLearnerNode, 9))
	must(t, err)
	from := c.others(l)[0].id
	for range maxPostponed + 3 {
		if !l.Receive(&pb.Message{Type: pb.MsgProp.Enum(), From: proto.Uint64(uint64(from)), To: proto.Uint64(uint64(l.id)),
			Entries: []*pb.Entry{{Type: pb.EntryConfChange.Enum(), Data: data}}}) {
			t.Fatal("Receive of a configuration change = false, want true")
		}
		l.settle(t)
	}
	mu.Lock()
	if dropped != 2 { // one change is in the log
		t.Errorf("%d proposals were dropped, want 2", dropped)
	}
	mu.Unlock()
	close(block)
}

// TestManyProposers checks that proposals of many goroutines are applied once, in the order of each
// goroutine.
func TestManyProposers(t *testing.T) {
	n := alone(t)
	const proposers, each = 8, 200
	var wg sync.WaitGroup
	for p := range proposers {
		wg.Go(func() {
			for i := range each {
				if err := n.Queue(&Proposal{Data: fmt.Appendf(nil, "%d/%03d", p, i)}); err != nil {
					t.Error(err)
				}
				if i%3 == 0 || i == each-1 {
					n.Submit()
				}
			}
		})
	}
	wg.Wait()
	n.machine.until("everything", func() bool {
		count := 0
		for _, e := range n.machine.applied {
			if e.GetType() == pb.EntryNormal && len(e.Data) > 0 {
				count++
			}
		}
		return count == proposers*each
	})
	last := map[byte]string{}
	for _, d := range n.machine.data() {
		if d <= last[d[0]] {
			t.Fatalf("%s was applied after %s, want ascending order", d, last[d[0]])
		}
		last[d[0]] = d
	}
}
