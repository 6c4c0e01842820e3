package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// TestAlone checks that a single voter elects itself without waiting for the clock. Its proposals are stored
// and then applied in order.
func TestAlone(t *testing.T) {
	n := alone(t)
	for i := range 100 {
		propose(t, n.Replica, fmt.Sprint(i))
	}
	n.machine.untilApplied("99")
	for i, d := range n.machine.data() {
		if d != fmt.Sprint(i) {
			t.Fatalf("applied %q at position %d, want the entries in order", d, i)
		}
	}
	n.log.set(func(l *memLog) {
		if len(l.ents) < 102 {
			t.Errorf("%d entries are stored, want at least 102", len(l.ents))
		}
	})
	if st := n.State(); !st.IsLeader || st.Leader != 1 || st.Term < 2 {
		t.Fatalf("State = %+v, want member 1 to lead in term 2 or later", st)
	}
}

// TestCopiedProposal checks that after raft has copied a leader's proposal, its memory can be reused.
func TestCopiedProposal(t *testing.T) {
	n := alone(t)
	p := &Proposal{}
	for i := range 200 {
		data := fmt.Sprintf("proposal %03d", i)
		p.Data = append(p.Data[:0], data...)
		must(t, n.Propose(p))
		n.machine.until("the copy", p.Copied)
		memory := p.Data
		p.Reset()
		p.Data = memory
	}
	clear(p.Data)
	n.machine.untilApplied("proposal 199")
	for i, d := range n.machine.data() {
		if d != fmt.Sprintf("proposal %03d", i) {
			t.Fatalf("applied %q at position %d, want the proposals in order", d, i)
		}
	}
	n.log.set(func(l *memLog) {
		for i, e := range l.ents[len(l.ents)-200:] {
			if string(e.Data) != fmt.Sprintf("proposal %03d", i) {
				t.Fatalf("stored %q at position %d, want the proposals in order", e.Data, i)
			}
		}
	})
}

// TestFollowerKeepsProposal checks that a follower sends a proposal's data without copying it, so the caller
// must not reuse that memory.
func TestFollowerKeepsProposal(t *testing.T) {
	sent := make(chan *pb.Message, 16)
	n := newNode(t, 1, func(ms []*pb.Message) {
		for _, m := range ms {
			if m.GetType() == pb.MsgProp {
				sent <- m
			}
		}
	}, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}, {ID: 2}} })
	n.Start()
	n.Receive(&pb.Message{Type: pb.MsgHeartbeat.Enum(), From: proto.Uint64(2), To: proto.Uint64(1), Term: proto.Uint64(5)})
	p, _ := propose(t, n.Replica, "mine")
	m := await(t, sent, "the proposal to be sent")
	if p.Copied() || string(m.Entries[0].Data) != "mine" {
		t.Fatal("a proposal that is on its way was called copied")
	}
}

// TestGroupCommit checks that proposals that come during a sync are written together.
func TestGroupCommit(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "warm")
	n.machine.untilApplied("warm")
	stall := make(chan struct{})
	before := 0
	n.log.set(func(l *memLog) { l.stall, before = stall, l.appends })
	for i := range 200 {
		propose(t, n.Replica, fmt.Sprint("p", i))
	}
	n.log.set(func(l *memLog) { l.stall = nil })
	if got := n.machine.data(); len(got) != 1 {
		t.Fatalf("applied before it was stored: %v", got)
	}
	close(stall)
	n.machine.untilApplied("p199")
	n.log.set(func(l *memLog) {
		if n := l.appends - before; n > 20 {
			t.Errorf("%d writes for 200 proposals that waited together", n)
		}
	})
}

func TestStopRejects(t *testing.T) {
	n := newNode(t, 1, nil, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}, {ID: 2}} }) // it cannot become the leader
	n.Start()
	_, held := propose(t, n.Replica, "held")
	n.Stop()
	if err := await(t, held, "the refusal"); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	if err := n.Propose(&Proposal{Data: []byte("late")}); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	if n.Do(func(*raft.RawNode) {}) {
		t.Fatal("accepted a call after Stop")
	}
	if err := n.OnLog(func() error { return nil }); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	n.Stop() // a second call has no effect
}

// TestHeldAndWithdrawn checks that proposals wait while there is no leader. A proposal that is withdrawn in time
// never enters the log, and its bytes are no longer counted.
func TestHeldAndWithdrawn(t *testing.T) {
	n := newNode(t, 1, nil, func(c *Config) {
		c.Bootstrap, c.MaxPendingBytes = []Peer{{ID: 1}, {ID: 2}}, 100
	})
	n.Start()
	n.settle(t)
	big := strings.Repeat("x", 90)
	p, rejected := propose(t, n.Replica, big)
	if err := n.Propose(&Proposal{Data: make([]byte, 20)}); !errors.Is(err, ErrBusy) {
		t.Fatalf("Propose beyond the limit = %v, want ErrBusy", err)
	}
	if !p.Withdraw() {
		t.Fatal("it could not be withdrawn although there is no leader")
	}
	if p.Withdraw() {
		t.Fatal("the second Withdraw() = true, want false")
	}
	n.settle(t) // a pass drops it
	n.settle(t)
	if err := n.Propose(&Proposal{Data: make([]byte, 20)}); err != nil {
		t.Fatalf("a withdrawn proposal still counts toward the limit: %v", err)
	}
	n.Stop()
	select {
	case err := <-rejected:
		t.Fatalf("a withdrawn proposal was refused as well: %v", err)
	default:
	}
	n.log.set(func(l *memLog) {
		for _, e := range l.ents {
			if string(e.Data) == big {
				t.Error("it is in the log")
			}
		}
	})
}

// settle returns after a pass, or when the replica has stopped.
func (n *node) settle(t *testing.T) {
	t.Helper()
	// Calls run at the start of a pass, so the second call runs only after the first call's pass is complete.
	for range 2 {
		done := make(chan struct{})
		if !n.Do(func(*raft.RawNode) { close(done) }) {
			return
		}
		select {
		case <-done:
		case <-n.stop:
			return
		case <-time.After(patience):
			t.Fatal("timed out waiting for a pass of the Raft loop")
		}
	}
}

// TestOneLargeProposal checks that a proposal above the limit is accepted if no other proposal is waiting.
func TestOneLargeProposal(t *testing.T) {
	n := newNode(t, 1, nil, func(c *Config) { c.Bootstrap, c.MaxPendingBytes = []Peer{{ID: 1}}, 10 })
	n.Start()
	big := strings.Repeat("x", 100)
	propose(t, n.Replica, big)
	n.machine.untilApplied(big)
}

func TestReadIndex(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "a")
	n.machine.untilApplied("a")
	committed := n.Committed()
	n.ReadIndex(77)
	n.machine.until("the read index", func() bool { return n.machine.indexes[77] >= committed })
}

func TestConfChanges(t *testing.T) {
	n := alone(t)
	add := &pb.ConfChange{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: proto.Uint64(2), Id: proto.Uint64(5)}
	must(t, n.Propose(&Proposal{Conf: add}))
	n.machine.until(
		"the learner",
		func() bool { return n.machine.conf != nil && slices.Equal(n.machine.conf.Learners, []uint64{2}) },
	)
	// After an invalid change raft's configuration is the same, and the next change is accepted.
	n.machine.mu.Lock()
	n.machine.reject = true
	n.machine.mu.Unlock()
	for id := uint64(3); id < 5; id++ {
		before := n.Applied()
		add := &pb.ConfChange{Type: pb.ConfChangeAddNode.Enum(), NodeId: proto.Uint64(id)}
		must(t, n.Propose(&Proposal{Conf: add}))
		n.machine.until("the refused change", func() bool {
			last := n.machine.applied[len(n.machine.applied)-1]
			return base.Index(last.GetIndex()) > before && last.GetType() == pb.EntryConfChange
		})
		n.settle(t)
		n.settle(t)
	}
	voters := make(chan int, 1)
	n.Do(func(rn *raft.RawNode) { voters <- len(rn.Status().Config.Voters.IDs()) })
	if v := await(t, voters, "the voters"); v != 1 {
		t.Fatalf("got %d voters after a rejected change, want 1", v)
	}
	propose(t, n.Replica, "continues")
	n.machine.untilApplied("continues")
}

// TestLogFails checks that a failed write stops the replica. Nothing is applied, sent or accepted after that.
func TestLogFails(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "before")
	n.machine.untilApplied("before")
	n.log.set(func(l *memLog) { l.err = errDisk })
	propose(t, n.Replica, "lost")
	n.machine.until("the failure", func() bool { return n.machine.failure != nil })
	if !errors.Is(n.machine.failure, errDisk) {
		t.Fatalf("failure = %v, want %v", n.machine.failure, errDisk)
	}
	n.log.set(func(l *memLog) { l.err = nil }) // it must not retry
	n.Stop()
	if err := n.Propose(&Proposal{Data: []byte("late")}); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	if got := n.machine.data(); !slices.Equal(got, []string{"before"}) {
		t.Fatalf("applied entries = %v, want [before]", got)
	}
	n.log.set(func(l *memLog) {
		if string(l.ents[len(l.ents)-1].Data) == "lost" {
			t.Error("a failed write was repeated")
		}
	})
}

func TestMachineFails(t *testing.T) {
	n := alone(t)
	propose(t, n.Replica, "before") // after the first entry of the term
	n.machine.untilApplied("before")
	n.machine.mu.Lock()
	n.machine.err = errDisk
	n.machine.mu.Unlock()
	propose(t, n.Replica, "x")
	n.machine.until("the failure", func() bool { return n.machine.failure != nil })
	n.Stop()
}

// TestOnLog checks that f runs on the log goroutine, and OnLog returns its error.
func TestOnLog(t *testing.T) {
	n := alone(t)
	if err := n.OnLog(func() error { return errDisk }); !errors.Is(err, errDisk) {
		t.Fatal(err)
	}
	propose(t, n.Replica, "continues")
	n.machine.untilApplied("continues")
	must(t, n.OnLog(func() error { return nil }))
	n.log.set(func(l *memLog) {
		if l.hard.GetCommit() < uint64(n.Applied()) {
			t.Errorf("the commit index on disk is %d, applied %d", l.hard.GetCommit(), n.Applied())
		}
	})
}

// TestRestart starts a replica with stored entries and a hard state. Some entries are applied, some are in
// memory, and some must be read from disk.
func TestRestart(t *testing.T) {
	n := alone(t)
	for i := range 300 {
		propose(t, n.Replica, fmt.Sprint("e", i))
	}
	n.machine.untilApplied("e299")
	n.Stop()
	log, last, hard := n.log, base.Index(len(n.log.ents)), n.log.hard
	for _, applied := range []base.Index{1, 100, last} {
		for _, inMemory := range []int{0, 50, int(last)} {
			m := newMachine(t)
			r := &node{id: 1, log: log, machine: m, clock: n.clock}
			r.build(t, nil, func(c *Config) {
				c.HardState, c.ConfState = log.hard, &pb.ConfState{Voters: []uint64{1}}
				if c.HardState.GetCommit() < uint64(applied) {
					c.HardState = proto.Clone(log.hard).(*pb.HardState)
					c.HardState.Commit = proto.Uint64(uint64(applied))
				}
				c.Last, c.Applied = last, applied
				c.Entries = log.ents[len(log.ents)-inMemory:]
				c.CacheBytes = 500
			})
			r.Start()
			propose(t, r.Replica, "after the restart")
			m.untilApplied("after the restart")
			first := m.applied[0].GetIndex()
			if base.Index(first) != applied+1 {
				t.Fatalf("applied %d, %d in memory: the first entry after the restart is %d, want %d",
					applied, inMemory, first, applied+1)
			}
			want := int(last - applied)
			if got := len(m.data()) - 1; got > want || applied < 3 && got != 300 {
				t.Fatalf("applied %d: %d entries were applied again, want %d", applied, got, want)
			}
			r.Stop()
			log.ents, log.hard = log.ents[:last], hard // without the later entries
		}
	}
}

// TestBatchOfTwoLeaders checks that queued entries that a new leader replaces are not written.
func TestBatchOfTwoLeaders(t *testing.T) {
	entry := func(index, term uint64) *pb.Entry {
		return &pb.Entry{Index: proto.Uint64(index), Term: proto.Uint64(term)}
	}
	for _, c := range []struct {
		second []*pb.Entry
		want   string
	}{
		{[]*pb.Entry{entry(4, 2)}, "1/1 2/1 3/1 4/2"},
		{[]*pb.Entry{entry(3, 2)}, "1/1 2/1 3/2"},
		{[]*pb.Entry{entry(2, 2), entry(3, 2), entry(4, 2)}, "1/1 2/2 3/2 4/2"},
		{[]*pb.Entry{entry(1, 2)}, "1/2"},
	} {
		log := &memLog{}
		cfg := &Config{Log: log, CacheBytes: 1 << 20}
		w := logWriter{log: log, storage: newStorage(cfg)}
		msgs := []*pb.Message{{Entries: []*pb.Entry{entry(1, 1), entry(2, 1), entry(3, 1)}}, {Entries: c.second}}
		if err := w.store(msgs, false); err != nil {
			t.Fatalf("case %s: store failed: %v", c.want, err)
		}
		for name, ents := range map[string][]*pb.Entry{"log": log.ents, "cache": w.storage.cached} {
			var got []string
			for _, e := range ents {
				got = append(got, fmt.Sprintf("%d/%d", e.GetIndex(), e.GetTerm()))
			}
			if s := strings.Join(got, " "); s != c.want {
				t.Errorf("%s holds %s, want %s", name, s, c.want)
			}
		}
	}
}

// TestStorage checks that raft gets the same entries, whichever of them are in memory or on disk.
func TestStorage(t *testing.T) {
	log := &memLog{}
	var ents []*pb.Entry
	for i := uint64(1); i <= 100; i++ {
		ents = append(ents, &pb.Entry{Index: proto.Uint64(i), Term: proto.Uint64(1 + i/30), Data: make([]byte, 100)})
	}
	must(t, log.Append(nil, ents, true))
	s := newStorage(&Config{Log: log, CacheBytes: 3000})
	for i := 0; i < 100; i += 10 {
		s.Append(ents[i : i+10])
	}
	if n := len(s.cached); n == 0 || n > 40 || s.bytes > 3000 {
		t.Fatalf("the cache holds %d entries and %d bytes, want 1 to 40 entries and at most 3000 bytes", n, s.bytes)
	}
	for i := uint64(1); i <= 100; i++ {
		if term, err := s.Term(i); err != nil || term != 1+i/30 {
			t.Fatalf("Term(%d) = %d, %v; want %d, nil", i, term, err, 1+i/30)
		}
		got, err := s.Entries(i, min(i+20, 101), 1<<20)
		want := min(20, 101-i)
		if cached := s.cached[0].GetIndex(); i < cached {
			want = min(want, cached-i) // a read from disk ends where the cache begins
		}
		if err != nil || len(got) != int(want) || got[0].GetIndex() != i {
			t.Fatalf("reading from index %d returned %d entries, %v; want %d starting there", i, len(got), err, want)
		}
		if one, err := s.Entries(i, 101, 0); err != nil || len(one) == 0 || one[0].GetIndex() != i {
			t.Fatalf("Entries(%d, 101, 0) returned error %v, want at least the first entry", i, err)
		}
	}
	if _, err := s.Term(101); !errors.Is(err, raft.ErrUnavailable) {
		t.Fatal(err)
	}
	if _, err := s.Entries(50, 102, 1); !errors.Is(err, raft.ErrUnavailable) {
		t.Fatal(err)
	}
	for _, first := range []base.Index{50, 20, 95, 200} { // lower indexes, and those after the end, are ignored
		must(t, s.Compact(first))
	}
	if f, _ := s.FirstIndex(); f != 95 {
		t.Fatalf("FirstIndex() = %d, want 95", f)
	}
	if term, err := s.Term(94); err != nil || term != 1+94/30 {
		t.Fatalf("the entry before the first still has a term: %d, %v", term, err)
	}
	if _, err := s.Term(93); !errors.Is(err, raft.ErrCompacted) {
		t.Fatal(err)
	}
	if _, err := s.Entries(94, 96, 1); !errors.Is(err, raft.ErrCompacted) {
		t.Fatal(err)
	}
}
