package replica

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// giveUp takes a checkpoint and removes the log before it.
func (n *node) giveUp() {
	n.machine.t.Helper()
	st := n.machine.capture()
	if err := n.OnLog(func() error { return n.log.SaveSnapshot(st.index(), st.term(), st.conf) }); err != nil {
		n.machine.t.Fatal(err)
	}
	for tries := 0; ; tries++ { // until raft has the applied index
		err := n.Compact(st.index() + 1)
		if err == nil {
			break
		}
		if tries == 1e6 {
			n.machine.t.Fatal(err)
		}
		runtime.Gosched()
	}
	n.machine.mu.Lock()
	n.machine.checkpoint = st
	n.machine.mu.Unlock()
	n.log.release(st.index() + 1)
}

// lag cuts a follower off, writes, and removes the entries from all logs.
func (c *cluster) lag() (leader, lagging *node) {
	c.t.Helper()
	leader = c.leader()
	c.proposeUntil(leader, "common", c.nodes...)
	lagging = c.others(leader)[0]
	c.setCut(lagging.id, true)
	for i := range 50 {
		propose(c.t, leader.Replica, fmt.Sprint("meanwhile ", i))
	}
	c.proposeUntil(leader, "last", c.others(lagging)...)
	for _, n := range c.others(lagging) {
		n.giveUp()
	}
	return leader, lagging
}

func (n *node) installs() int {
	n.machine.mu.Lock()
	defer n.machine.mu.Unlock()
	return len(n.machine.installs)
}

// restart starts a member again with its disk.
func (c *cluster) restart(n *node) {
	old := n.machine
	n.Stop()
	n.machine = newMachine(c.t)
	n.machine.applied, n.machine.conf = slices.Clone(old.checkpoint.ents), old.checkpoint.conf
	n.machine.checkpoint = old.checkpoint
	n.build(c.t, func(ms []*pb.Message) { c.deliver(n.id, ms) }, func(cfg *Config) {
		n.log.open(old.checkpoint.index(), old.checkpoint.term(), cfg)
		cfg.ConfState = old.checkpoint.conf
		c.carrySnapshots(cfg)
	})
	n.Start()
}

// TestSnapshotToLaggingFollower checks that a follower receives a snapshot if the entries it needs were
// compacted, and then resumes normal replication.
func TestSnapshotToLaggingFollower(t *testing.T) {
	c := newCluster(t, nil)
	l, lagging := c.lag()
	c.setCut(lagging.id, false)
	for i := range 50 {
		propose(t, l.Replica, fmt.Sprint("during ", i))
	}
	c.proposeUntil(l, "after", c.nodes...)
	if lagging.installs() != 1 {
		t.Errorf("%d snapshots were installed, want 1", lagging.installs())
	}
	c.agree()
	c.proposeUntil(lagging, "from the one that caught up", c.nodes...)
	c.restart(lagging)
	c.proposeUntil(l, "after its restart", c.nodes...)
	c.agree()
}

// TestEntriesBehindSnapshot checks that entries that arrive while a snapshot is being installed wait for the
// installation, and are not acknowledged until it completes.
func TestEntriesBehindSnapshot(t *testing.T) {
	c := newCluster(t, nil)
	l, lagging := c.lag()
	block := make(chan struct{})
	lagging.machine.mu.Lock()
	lagging.machine.block = block
	lagging.machine.mu.Unlock()
	c.setCut(lagging.id, false)
	sent := 0 // entries that reached the follower after the snapshot
	c.setFilter(func(m *pb.Message) bool {
		if m.GetType() == pb.MsgApp && base.MemberID(m.GetTo()) == lagging.id {
			sent += len(m.Entries)
		}
		return true
	})
	i := 0
	c.tickUntil("entries behind the snapshot", func() bool {
		i++
		if i%10 == 0 {
			propose(t, l.Replica, fmt.Sprint("behind ", i))
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		return sent > 3
	})
	p, ok := l.Progress(t.Context())
	if ok && p.Members[lagging.id].Match > l.log.before {
		t.Errorf("%+v: acknowledged before it was installed", p)
	}
	if lagging.Applied() > l.log.before-1 && lagging.installs() == 0 {
		t.Errorf("Applied() = %d before any snapshot was installed, want less than %d",
			lagging.Applied(), l.log.before)
	}
	lagging.machine.mu.Lock()
	lagging.machine.block = nil
	lagging.machine.mu.Unlock()
	close(block)
	c.proposeUntil(l, "after", c.nodes...)
	c.agree()
}

// TestCrashAfterInstall crashes a member after it installed a snapshot, but before its log records that.
func TestCrashAfterInstall(t *testing.T) {
	c := newCluster(t, nil)
	l, lagging := c.lag()
	lagging.log.set(func(g *memLog) { g.snapErr = errDisk })
	c.setCut(lagging.id, false)
	c.tickUntil("the failure", func() bool {
		lagging.machine.mu.Lock()
		defer lagging.machine.mu.Unlock()
		return lagging.machine.failure != nil
	})
	if !errors.Is(lagging.machine.failure, errDisk) || lagging.installs() != 1 {
		t.Fatalf("got failure %v after %d installs, want a disk error after one", lagging.machine.failure, lagging.installs())
	}
	lagging.log.set(func(g *memLog) {
		if g.last() >= lagging.machine.checkpoint.index() {
			t.Errorf("the log ends at index %d, want it to end before the checkpoint", g.last())
		}
		if g.synced.GetTerm() < uint64(lagging.machine.checkpoint.term()) {
			t.Errorf("term %d on disk, the state has %d", g.synced.GetTerm(), lagging.machine.checkpoint.term())
		}
		g.hard = g.synced
	})
	c.restart(lagging)
	c.proposeUntil(l, "after", c.nodes...)
	if n := lagging.installs(); n != 0 {
		t.Errorf("%d more snapshots were installed, want none", n)
	}
	c.agree()
}

func TestInstallFails(t *testing.T) {
	c := newCluster(t, nil)
	l, lagging := c.lag()
	lagging.machine.mu.Lock()
	lagging.machine.installErr = errDisk
	lagging.machine.mu.Unlock()
	c.setFilter(func(m *pb.Message) bool {
		if base.MemberID(m.GetFrom()) == lagging.id && m.GetType() == pb.MsgAppResp && !m.GetReject() &&
			m.GetIndex() >= uint64(l.log.before) {
			t.Errorf("the lagging member acknowledged index %d, want less than %d", m.GetIndex(), l.log.before)
		}
		return true
	})
	c.setCut(lagging.id, false)
	c.tickUntil("the failure", func() bool {
		lagging.machine.mu.Lock()
		defer lagging.machine.mu.Unlock()
		return lagging.machine.failure != nil
	})
	if err := lagging.machine.failure; !errors.Is(err, errDisk) ||
		!strings.Contains(err.Error(), "install the snapshot at index") {
		t.Fatal(err)
	}
	lagging.log.set(func(g *memLog) {
		if len(g.snaps) > 0 {
			t.Error("the log says that it was installed")
		}
	})
	c.proposeUntil(l, "the others go on", c.others(lagging)...)
	c.setFilter(nil)
	c.restart(lagging) // the disk works again
	c.proposeUntil(l, "and so does it", c.nodes...)
	c.agree()
}

// TestSnapshotLost checks that raft retries after SnapshotSent reported a failure.
func TestSnapshotLost(t *testing.T) {
	c := newCluster(t, nil)
	l, lagging := c.lag()
	lost := 0
	c.setFilter(func(m *pb.Message) bool {
		if m.GetType() == pb.MsgSnap {
			lost++
			return lost > 3
		}
		return true
	})
	c.setCut(lagging.id, false)
	c.proposeUntil(l, "after", c.nodes...)
	if lost < 4 || lagging.installs() != 1 {
		t.Errorf("%d snapshots were sent and %d installed, want at least 4 and exactly 1", lost, lagging.installs())
	}
	c.agree()
}

// TestStaleSnapshots checks that SnapshotIgnored is called once for each received snapshot that raft does not
// need.
func TestStaleSnapshots(t *testing.T) {
	var responses []*pb.Message
	n := newNode(
		t,
		3,
		func(ms []*pb.Message) { responses = append(responses, ms...) },
		func(c *Config) { c.Snapshots = c.Machine.(*memMachine) },
	)
	n.Start()
	receive := func(index, term, from uint64, voters ...uint64) {
		st := memState{conf: &pb.ConfState{Voters: voters}}
		for i := range index {
			st.ents = append(st.ents, &pb.Entry{Index: proto.Uint64(i + 1), Term: proto.Uint64(term), Data: []byte("x")})
		}
		n.machine.receive(st)
		n.Receive(
			&pb.Message{
				Type:     pb.MsgSnap.Enum(),
				From:     &from,
				To:       proto.Uint64(3),
				Term:     proto.Uint64(7),
				Snapshot: st.message(),
			},
		)
	}
	receive(8, 4, 1, 1, 2) // without this member
	n.machine.until("the first", func() bool { return slices.Equal(n.machine.ignored, []base.Index{8}) })
	receive(10, 5, 1, 1, 3)
	n.machine.until("the installation", func() bool { return slices.Equal(n.machine.installs, []base.Index{10}) })
	receive(10, 5, 1, 1, 3)
	receive(6, 5, 1, 1, 3)
	n.machine.until("the others", func() bool { return slices.Equal(n.machine.ignored, []base.Index{8, 10, 6}) })
	receive(12, 5, 1, 1, 3)
	n.machine.until("a newer one", func() bool { return slices.Equal(n.machine.installs, []base.Index{10, 12}) })
	n.settle(t)
	n.Stop()
	if len(n.machine.incoming) != 0 {
		t.Errorf("%d incoming snapshots were neither installed nor ignored", len(n.machine.incoming))
	}
	var acked []uint64
	for _, m := range responses {
		if m.GetType() != pb.MsgAppResp || m.GetTerm() != 7 {
			t.Errorf("the member sent %v, want a MsgAppResp in term 7", m)
		}
		acked = append(acked, m.GetIndex())
	}
	if len(acked) == 0 || slices.Max(acked) != 12 || !slices.IsSorted(acked) {
		t.Errorf("acknowledged indexes = %v, want an ascending list that ends with 12", acked)
	}
	n.log.set(func(g *memLog) {
		if g.hard.GetTerm() != 7 || g.synced.GetCommit() != 12 || g.before != 12 ||
			!slices.Equal(g.snaps, []base.Index{10, 12}) {
			t.Errorf("got hard state %v, log start %d, snapshots %v; want term 7, commit 12, start 12, [10 12]",
				g.hard, g.before, g.snaps)
		}
	})
}

// TestNoSnapshots checks that a member that cannot install snapshots returns an error that says what to do.
func TestNoSnapshots(t *testing.T) {
	n := newNode(t, 3, nil, nil)
	n.Start()
	st := memState{
		ents: []*pb.Entry{{Index: proto.Uint64(1), Term: proto.Uint64(1)}},
		conf: &pb.ConfState{Voters: []uint64{1, 3}},
	}
	n.Receive(
		&pb.Message{
			Type:     pb.MsgSnap.Enum(),
			From:     proto.Uint64(1),
			To:       proto.Uint64(3),
			Term:     proto.Uint64(2),
			Snapshot: st.message(),
		},
	)
	n.machine.until("the failure", func() bool { return n.machine.failure != nil })
	if !strings.Contains(n.machine.failure.Error(), "add it again") {
		t.Fatalf("failure = %v, want advice to add the member again", n.machine.failure)
	}
}

// TestConfChangeBeforeSnapshot checks that a pending configuration change is skipped once raft accepts a
// snapshot that includes it. Applying the change again could add a member that has since been removed.
func TestConfChangeBeforeSnapshot(t *testing.T) {
	n := newNode(t, 3, nil, func(c *Config) {
		c.Snapshots, c.Bootstrap = c.Machine.(*memMachine), []Peer{{ID: 1}, {ID: 3}}
	})
	n.Start()
	n.machine.until("the first members", func() bool { return len(n.machine.applied) == 2 })
	block := make(chan struct{})
	n.machine.mu.Lock()
	n.machine.block = block
	n.machine.mu.Unlock()
	data, err := proto.Marshal(&pb.ConfChange{Type: pb.ConfChangeAddNode.Enum(), NodeId: proto.Uint64(9)})
	must(t, err)
	n.Receive(&pb.Message{
		Type:    pb.MsgApp.Enum(),
		From:    proto.Uint64(1),
		To:      proto.Uint64(3),
		Term:    proto.Uint64(2),
		Index:   proto.Uint64(2),
		LogTerm: proto.Uint64(1),
		Entries: []*pb.Entry{
			{Type: pb.EntryConfChange.Enum(), Index: proto.Uint64(3), Term: proto.Uint64(2), Data: data},
		},
		Commit: proto.Uint64(3),
	})
	for n.viaLog.Load() > 0 || n.Committed() < 3 {
		n.settle(t)
	}
	st := memState{conf: &pb.ConfState{Voters: []uint64{1, 3}}} // 9 was added and removed
	for i := range uint64(10) {
		st.ents = append(st.ents, &pb.Entry{Index: proto.Uint64(i + 1), Term: proto.Uint64(2)})
	}
	n.machine.receive(st)
	n.Receive(
		&pb.Message{
			Type:     pb.MsgSnap.Enum(),
			From:     proto.Uint64(1),
			To:       proto.Uint64(3),
			Term:     proto.Uint64(2),
			Snapshot: st.message(),
		},
	)
	n.settle(t)
	n.settle(t)
	n.machine.mu.Lock()
	n.machine.block = nil
	n.machine.mu.Unlock()
	close(block)
	n.machine.until("the installation", func() bool { return len(n.machine.installs) == 1 })
	n.settle(t)
	if conf := n.confState(t); !slices.Equal(conf.GetVoters(), []uint64{1, 3}) {
		t.Fatalf("Raft's configuration = %v, want voters 1 and 3", conf)
	}
}
