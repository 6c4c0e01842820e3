package replica

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// confState returns raft's configuration.
func (n *node) confState(t *testing.T) *pb.ConfState {
	t.Helper()
	got := make(chan *pb.ConfState, 1)
	n.Do(func(rn *raft.RawNode) {
		st, cs := rn.Status(), &pb.ConfState{}
		for id := range st.Config.Voters.IDs() {
			cs.Voters = append(cs.Voters, id)
		}
		for id := range st.Config.Learners {
			cs.Learners = append(cs.Learners, id)
		}
		slices.Sort(cs.Voters)
		got <- cs
	})
	return await(t, got, "the configuration")
}

// change proposes a configuration change until the given nodes have applied it.
func (c *cluster) change(typ pb.ConfChangeType, id base.MemberID, nodes ...*node) {
	c.t.Helper()
	cc := &pb.ConfChange{Type: typ.Enum(), NodeId: proto.Uint64(uint64(id))}
	done := func(n *node) bool {
		conf := n.machine.capture().conf
		votes, learns := slices.Contains(conf.GetVoters(), uint64(id)), slices.Contains(conf.GetLearners(), uint64(id))
		switch typ {
		case pb.ConfChangeRemoveNode:
			return conf != nil && !votes && !learns
		case pb.ConfChangeAddLearnerNode:
			return learns
		}
		return votes
	}
	again := make(chan error, 100)
	again <- nil
	c.tickUntil("a configuration change", func() bool {
		select {
		case err := <-again:
			if err != nil && !errors.Is(err, ErrConfPending) {
				c.t.Fatal(err)
			}
			p := &Proposal{Conf: cc, Rejected: func(err error) { again <- err }}
			if err := c.leader().Propose(p); err != nil {
				c.t.Fatal(err)
			}
		default:
		}
		return !slices.ContainsFunc(nodes, func(n *node) bool { return !done(n) })
	})
}

// TestLearner checks that a learner is added, catches up, is promoted and removed.
func TestLearner(t *testing.T) {
	c := newClusterOf(t, 4, 3, nil)
	l, joiner := c.leader(), c.nodes[3]
	c.proposeUntil(l, "before", c.nodes[:3]...)
	if st := joiner.State(); st.Term != 0 || st.Leader != 0 {
		t.Fatalf("state of the joining member = %+v, want no term and no leader", st)
	}
	c.change(pb.ConfChangeAddLearnerNode, 4, c.nodes...)
	c.proposeUntil(l, "to a learner", c.nodes...)
	p, ok := l.Progress(t.Context())
	if m := p.Members[4]; !ok || !m.Learner || !m.RecentActive || m.Match == 0 || p.Term != l.State().Term ||
		len(p.Members) != 4 {
		t.Errorf("Progress() = %+v, want the current term and 4 members, with 4 an active learner", p)
	}
	c.change(pb.ConfChangeAddNode, 4, c.nodes...)
	c.proposeUntil(joiner, "from a voter", c.nodes...)
	p, _ = l.Progress(t.Context())
	if p.Members[4].Learner {
		t.Error("member 4 is still a learner after its promotion")
	}
	if _, ok := joiner.Progress(t.Context()); ok {
		t.Error("a follower reports progress")
	}
	c.change(pb.ConfChangeRemoveNode, 4, c.nodes[:3]...)
	c.proposeUntil(l, "without it", c.nodes[:3]...)
	c.agree()
}

// TestJoinerWithSnapshot adds a member after the others have discarded the beginning of their logs.
func TestJoinerWithSnapshot(t *testing.T) {
	c := newClusterOf(t, 4, 3, nil)
	l := c.leader()
	c.proposeUntil(l, "before", c.nodes[:3]...)
	for _, n := range c.nodes[:3] {
		n.giveUp()
	}
	c.change(pb.ConfChangeAddNode, 4, c.nodes...)
	c.proposeUntil(c.nodes[3], "from the joiner", c.nodes...)
	if c.nodes[3].installs() == 0 {
		t.Error("the new member caught up without a snapshot, want one installed")
	}
	c.restart(c.nodes[3])
	c.proposeUntil(c.nodes[3], "again", c.nodes...)
	c.agree()
}

// TestJoinerIsQuiet checks that a member with an empty configuration does not campaign.
func TestJoinerIsQuiet(t *testing.T) {
	n := newNode(t, 4, func(ms []*pb.Message) { t.Errorf("the member sent %v, want no messages", ms) }, nil)
	n.Start()
	for range 100 {
		n.clock.Advance(100 * time.Millisecond)
		n.settle(t)
	}
	n.AdvanceTicks(100)
	n.settle(t)
	if st := n.State(); st != (State{}) {
		t.Errorf("State = %+v, want the zero state", st)
	}
}

func TestTransferLeader(t *testing.T) {
	c := newCluster(t, nil)
	for range 3 {
		old := c.leader()
		to := c.others(old)[1]
		asked := 0
		c.tickUntil("the new leader", func() bool {
			if asked%100 == 0 { // once per attempt
				c.others(old)[0].TransferLeader(to.id) // a follower forwards it
			}
			asked++
			return to.State().IsLeader
		})
		c.proposeUntil(c.leader(), fmt.Sprint("at term ", to.State().Term), c.nodes...)
	}
	c.agree()
}

// TestOneChangeAtATime checks that the second of two changes is rejected, not lost.
func TestOneChangeAtATime(t *testing.T) {
	c := newClusterOf(t, 5, 3, nil)
	l := c.leader()
	c.change(pb.ConfChangeAddLearnerNode, 4, c.nodes[:3]...) // the earlier changes are applied
	outcome := make(chan error, 2)
	c.setFilter(func(m *pb.Message) bool { return m.GetType() != pb.MsgAppResp }) // no change is committed
	for id := uint64(4); id <= 5; id++ {
		cc := &pb.ConfChange{Type: pb.ConfChangeAddNode.Enum(), NodeId: proto.Uint64(id)}
		must(t, l.Propose(&Proposal{Conf: cc, Rejected: func(err error) { outcome <- err }}))
	}
	if err := await(t, outcome, "the refusal"); !errors.Is(err, ErrConfPending) {
		t.Fatal(err)
	}
	c.setFilter(nil)
	c.tickUntil("the first change", func() bool { return slices.Contains(l.machine.capture().conf.GetVoters(), 4) })
	c.change(pb.ConfChangeAddNode, 5, c.nodes...)
	c.proposeUntil(c.leader(), "with five", c.nodes...)
	c.agree()
}

func TestLastVoterStays(t *testing.T) {
	n := alone(t)
	rejected := make(chan error, 1)
	remove := &pb.ConfChange{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(1)}
	must(t, n.Propose(&Proposal{Conf: remove, Rejected: func(err error) { rejected <- err }}))
	if err := await(t, rejected, "the refusal"); !errors.Is(err, ErrLastVoter) {
		t.Fatal(err)
	}
	data, err := proto.Marshal(remove)
	must(t, err)
	n.Receive(&pb.Message{
		Type: pb.MsgProp.Enum(), From: proto.Uint64(2), To: proto.Uint64(1),
		Entries: []*pb.Entry{{Type: pb.EntryConfChange.Enum(), Data: data}},
	})
	n.settle(t)
	propose(t, n.Replica, "continues")
	n.machine.untilApplied("continues")
	if !n.State().IsLeader {
		t.Error("it does not lead any more")
	}
}

// TestCheckRemoval checks that the leader applies Config.CheckRemoval to its own and to forwarded proposals, even if a
// removal arrives while another is in progress, and that it keeps the entries that were forwarded along with them.
func TestCheckRemoval(t *testing.T) {
	errTooFew := errors.New("too few voters")
	c := newClusterOf(t, 4, 4, func(cfg *Config) {
		cfg.CheckRemoval = func(remainingVoters int) error {
			if remainingVoters < 3 {
				return errTooFew
			}
			return nil
		}
	})
	l := c.leader()
	c.proposeUntil(l, "before", c.nodes...)
	others := c.others(l)
	removal := func(n *node) *pb.ConfChange {
		return &pb.ConfChange{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(uint64(n.id))}
	}
	forward := func(text string, removed ...*node) {
		m := &pb.Message{Type: pb.MsgProp.Enum(), From: proto.Uint64(uint64(others[2].id)), To: proto.Uint64(uint64(l.id))}
		for _, n := range removed {
			data, err := proto.Marshal(removal(n))
			must(t, err)
			m.Entries = append(m.Entries, &pb.Entry{Type: pb.EntryConfChange.Enum(), Data: data})
		}
		m.Entries = append(m.Entries, &pb.Entry{Data: []byte(text)})
		l.Receive(m)
		l.machine.untilApplied(text)
	}
	forward("with both removals", others[0], others[1])
	c.tickUntil("the first removal", func() bool { return len(l.machine.capture().conf.GetVoters()) < 4 })
	forward("with the second removal", others[1])

	rejected := make(chan error, 1)
	must(t, l.Propose(&Proposal{Conf: removal(others[1]), Rejected: func(err error) { rejected <- err }}))
	if err := await(t, rejected, "the rejection"); !errors.Is(err, errTooFew) {
		t.Errorf("the leader's own removal was rejected with %v, want %v", err, errTooFew)
	}
	c.proposeUntil(l, "after", l)
	if got := l.machine.capture().conf.GetVoters(); len(got) != 3 {
		t.Errorf("the voters are %v, want three", got)
	}
}

// TestRemovedLeaderHandsOver checks that another member becomes the leader without the clock advancing. The
// removal is applied and writes continue, whichever member got the request.
func TestRemovedLeaderHandsOver(t *testing.T) {
	for _, members := range []int{2, 3, 5} {
		for _, forwarded := range []bool{false, true} {
			c := newClusterOf(t, members, members, nil)
			l := c.leader()
			c.proposeUntil(l, "before", c.nodes...)
			asked := l
			if forwarded {
				asked = c.others(l)[0]
			}
			must(
				t,
				asked.Propose(
					&Proposal{Conf: &pb.ConfChange{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(uint64(l.id))}},
				),
			)
			propose(t, asked.Replica, "meanwhile")
			for _, n := range c.others(l) {
				n.machine.until("the removal", func() bool {
					return n.machine.conf != nil && !slices.Contains(n.machine.conf.GetVoters(), uint64(l.id))
				})
				n.machine.untilApplied("meanwhile")
			}
			if next := c.others(l)[0].State().Leader; next == 0 || next == l.id {
				t.Errorf("%d members: leader = %s, want a new leader", members, next)
			}
			c.agree()
		}
	}
}

// TestRemoveLeader checks that a leader that applies its removal stops leading and transfers the leadership.
// If that message is lost, the others elect a leader.
func TestRemoveLeader(t *testing.T) {
	for _, lost := range []bool{false, true} {
		c := newCluster(t, nil)
		l := c.leader()
		c.proposeUntil(l, "before", c.nodes...)
		rest := c.others(l)
		asked := 0
		c.setFilter(func(m *pb.Message) bool {
			if m.GetType() == pb.MsgTimeoutNow {
				asked++
				return !lost
			}
			return true
		})
		must(
			t,
			l.Propose(&Proposal{Conf: &pb.ConfChange{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(uint64(l.id))}}),
		)
		// After a transfer, the next leader removes the old leader, which may never learn of the commit.
		c.tickUntil("the removal", func() bool { return (!lost || !c.isMember(l)) && !l.State().IsLeader })
		c.tickUntil("a new leader", func() bool { return rest[0].State().IsLeader || rest[1].State().IsLeader })
		c.mu.Lock()
		if asked == 0 {
			t.Error("no leadership transfer was started")
		}
		c.mu.Unlock()
		for _, n := range rest { // a leader sends entries to the member until it has applied the removal itself
			c.tickUntil(
				"the removal everywhere",
				func() bool { return !slices.Contains(n.confState(t).GetVoters(), uint64(l.id)) },
			)
		}
		c.proposeUntil(c.leaderAmong(rest), "after", rest...)
		if l.hasApplied("after") {
			t.Error("the removed member applied a later entry")
		}
		c.agree()
	}
}

// TestRemoveLeaderOfTwo checks that the remaining member learns that the removal is committed. Otherwise
// it would need the removed member's vote.
func TestRemoveLeaderOfTwo(t *testing.T) {
	c := newClusterOf(t, 2, 2, nil)
	l := c.leader()
	c.proposeUntil(l, "before", c.nodes...)
	stays := c.others(l)[0]
	removal := uint64(l.Applied()) + 1
	c.setFilter(func(m *pb.Message) bool { // the commit of the removal and the leadership transfer before it are lost
		return (m.GetType() != pb.MsgApp || m.GetCommit() < removal) &&
			(m.GetType() != pb.MsgTimeoutNow || !l.State().IsLeader)
	})
	must(
		t,
		l.Propose(&Proposal{Conf: &pb.ConfChange{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(uint64(l.id))}}),
	)
	c.tickUntil("its leadership", func() bool { return stays.State().IsLeader && !c.isMember(l) })
	c.setCut(l.id, true)
	propose(t, stays.Replica, "alone")
	stays.machine.untilApplied("alone")
}

// TestDownToOne checks that the last member of two leads alone after a power cut, although the commit index
// of its last entries was only written with other records.
func TestDownToOne(t *testing.T) {
	c := newClusterOf(t, 2, 2, nil)
	l := c.leader()
	c.proposeUntil(l, "before", c.nodes...)
	c.change(pb.ConfChangeRemoveNode, c.others(l)[0].id, l)
	c.setCut(c.others(l)[0].id, true)
	l.Stop()
	l.log.set(func(g *memLog) { g.hard = g.synced })
	c.restart(l)
	l.machine.until("its leadership", func() bool { return l.State().IsLeader }) // without moving the clock
	propose(t, l.Replica, "alone")
	l.machine.untilApplied("alone")
}

// TestReplayDoesNotCampaign checks that a member does not campaign while it replays the cluster's first
// entries, even though the configuration briefly contains only that member.
func TestReplayDoesNotCampaign(t *testing.T) {
	c := newCluster(t, nil)
	first := c.nodes[0]
	c.leader()
	term := uint64(0)
	for _, n := range c.nodes {
		n.Stop()
		term = max(term, n.log.hard.GetTerm())
	}
	c.setCut(1, true)
	c.restart(first)
	first.machine.until("the replay", func() bool { return len(first.machine.applied) >= 3 })
	first.settle(t)
	if st := first.State(); st.IsLeader || uint64(st.Term) > term {
		t.Errorf("State() = %+v, want a non-leader with a term of at most %d", st, term)
	}
}

// TestChangeIsNotOvertaken checks that while the commit index of a configuration change is written, later
// committed entries wait.
func TestChangeIsNotOvertaken(t *testing.T) {
	n := newNode(t, 1, nil, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}, {ID: 2}} })
	n.Start()
	fromLeader := func(typ pb.MessageType, commit uint64, ents ...*pb.Entry) {
		m := &pb.Message{
			Type:    typ.Enum(),
			From:    proto.Uint64(2),
			To:      proto.Uint64(1),
			Term:    proto.Uint64(5),
			Commit:  proto.Uint64(commit),
			Entries: ents,
		}
		if typ == pb.MsgApp {
			m.Index, m.LogTerm = proto.Uint64(2), proto.Uint64(1)
		}
		if !n.Receive(m) {
			t.Fatalf("Receive(%v) = false, want true", m)
		}
		n.settle(t)
	}
	change, err := proto.Marshal(&pb.ConfChange{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: proto.Uint64(3)})
	must(t, err)
	fromLeader(pb.MsgApp, 2,
		&pb.Entry{Index: proto.Uint64(3), Term: proto.Uint64(5), Type: pb.EntryConfChange.Enum(), Data: change},
		&pb.Entry{Index: proto.Uint64(4), Term: proto.Uint64(5), Data: []byte("behind it")})
	if err := n.OnLog(func() error { return nil }); err != nil { // until it is stored
		t.Fatal(err)
	}
	stall := make(chan struct{})
	n.log.set(func(l *memLog) { l.stall = stall })
	fromLeader(pb.MsgHeartbeat, 3)
	fromLeader(pb.MsgHeartbeat, 4)
	n.log.set(func(l *memLog) { l.stall = nil })
	close(stall)
	n.machine.untilApplied("behind it") // the machine checks the order
	n.machine.until("the change", func() bool { return slices.Contains(n.machine.conf.GetLearners(), 3) })
}

// TestProposalOfATerm checks that a proposal bound to a term is never forwarded and never waits.
func TestProposalOfATerm(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	rejected := make(chan error, 1)
	offer := func(n *node, term base.Term, data string) {
		must(t, n.Propose(&Proposal{Data: []byte(data), Term: term, Rejected: func(err error) { rejected <- err }}))
	}
	term := l.State().Term
	offer(l, term, "right")
	l.machine.untilApplied("right")
	offer(l, term-1, "old")
	if err := await(t, rejected, "the refusal"); !errors.Is(err, ErrDropped) {
		t.Fatal(err)
	}
	offer(c.others(l)[0], term, "at a follower")
	if err := await(t, rejected, "the refusal"); !errors.Is(err, ErrDropped) {
		t.Fatal(err)
	}
	alone := newNode(t, 7, nil, nil)
	alone.Start()
	offer(alone, 1, "without a leader")
	if err := await(t, rejected, "the refusal"); !errors.Is(err, ErrDropped) {
		t.Fatal(err)
	}
}

// TestAdvanceTicks checks that at least one tick of the shortest election timeout remains.
func TestAdvanceTicks(t *testing.T) {
	sent := make(chan *pb.Message, 100)
	n := newNode(t, 1, func(ms []*pb.Message) {
		for _, m := range ms {
			sent <- m
		}
	}, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}, {ID: 2}} })
	n.Start()
	n.machine.until("the first members", func() bool { return len(n.machine.applied) == 2 })
	n.AdvanceTicks(1000)
	n.settle(t)
	n.settle(t)
	if len(sent) > 0 {
		t.Errorf("the member sent %v, want no messages", <-sent)
	}
	for range 10 { // the randomized timeout is at most twice the minimum
		n.clock.Advance(100 * time.Millisecond)
		n.settle(t)
	}
	n.settle(t)
	if m := await(t, sent, "a vote request"); m.GetType() != pb.MsgPreVote {
		t.Errorf("the member sent %v, want a MsgPreVote", m)
	}
}
