package replica

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// TestDiskPutBack checks that a member whose log has lost acknowledged entries stops at the first message of
// its leader. The others continue.
func TestDiskPutBack(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	c.proposeUntil(l, "before", c.nodes...)
	f := c.others(l)[0]
	var ents []*pb.Entry
	f.log.set(func(g *memLog) { ents = g.ents[:len(g.ents):len(g.ents)] })
	c.proposeUntil(l, "acknowledged", c.nodes...)
	c.proposeUntil(l, "by all", c.nodes...)
	f.Stop()
	f.log.set(func(g *memLog) {
		g.ents = ents
		g.hard.Commit = proto.Uint64(uint64(len(ents)))
	})
	c.restart(f)
	c.tickUntil("the failure", func() bool {
		f.machine.mu.Lock()
		defer f.machine.mu.Unlock()
		return f.machine.failure != nil
	})
	var lost *LostLogError
	if err := f.machine.failure; !errors.As(err, &lost) || lost.Had <= f.log.last() ||
		!strings.Contains(err.Error(), "member remove") {
		t.Errorf("failure = %v, want a LostLogError beyond the end of the log that says what to do", err)
	}
	c.proposeUntil(l, "without it", c.others(f)...)
	if f.hasApplied("without it") {
		t.Error("the follower applied a new entry despite its lost log")
	}
}

// TestFormerLeaderAfterRestart checks that a former leader's uncommitted entry, arriving as the first
// message after a restart, is not taken for a sign of a lost log.
func TestFormerLeaderAfterRestart(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	c.proposeUntil(l, "a", c.nodes...)
	c.proposeUntil(l, "b", c.nodes...)
	f := c.others(l)[0]
	c.setCut(f.id, true)
	f.Stop()
	term := f.State().Term
	f.log.set(func(g *memLog) { g.hard.Commit = proto.Uint64(uint64(len(g.ents))) })
	c.restart(f)
	if got := f.State().Term; got != term {
		t.Errorf("term %d after the restart, want %d", got, term)
	}
	c.tickUntil("the replay", func() bool { return f.applied.Load() == uint64(f.log.last()) })
	stale := message(pb.MsgApp, uint64(l.id), uint64(term)-1)
	stale.To, stale.Index, stale.LogTerm = proto.Uint64(uint64(f.id)), proto.Uint64(uint64(f.log.last())-1), stale.Term
	f.Receive(stale)
	f.settle(t)
	c.setCut(f.id, false)
	c.proposeUntil(f, "after", c.nodes...)
}

// slowSnapshotLog signals each SaveSnapshot and waits for a second receive.
type slowSnapshotLog struct {
	Log
	step chan struct{}
}

func (l slowSnapshotLog) SaveSnapshot(index base.Index, term base.Term, conf *pb.ConfState) error {
	l.step <- struct{}{}
	l.step <- struct{}{}
	return l.Log.SaveSnapshot(index, term, conf)
}

// TestLateProbeDuringInstall checks that uncommitted entries below a snapshot do not count as applied.
func TestLateProbeDuringInstall(t *testing.T) {
	step := make(chan struct{})
	n := newNode(t, 1, nil, func(c *Config) { c.Snapshots, c.Log = c.Machine.(*memMachine), slowSnapshotLog{c.Log, step} })
	n.Start()
	old := message(pb.MsgApp, 2, 2)
	old.Entries = []*pb.Entry{{Index: proto.Uint64(1), Term: old.Term}}
	n.Receive(old)
	snapshot, probe := message(pb.MsgSnap, 3, 3), message(pb.MsgApp, 3, 3)
	st := memState{conf: &pb.ConfState{Voters: []uint64{1, 2, 3}}}
	for i := range uint64(5) {
		st.ents = append(st.ents, &pb.Entry{Index: proto.Uint64(i + 1), Term: snapshot.Term})
	}
	n.machine.receive(st)
	snapshot.Snapshot, probe.Index, probe.LogTerm = st.message(), proto.Uint64(1), probe.Term
	n.Receive(snapshot)
	await(t, step, "the installation")
	n.Receive(probe)
	n.settle(t)
	<-step
	n.Stop()
	must(t, n.machine.failure)
}

// TestLogWithoutItsEnd checks that New returns an error instead of panicking if committed entries are missing.
func TestLogWithoutItsEnd(t *testing.T) {
	_, err := New(Config{
		ID: 1, Log: &memLog{}, Machine: newMachine(t), Logger: zap.NewNop(),
		ElectionTicks: 10, HeartbeatTicks: 1, HardState: &pb.HardState{Term: proto.Uint64(1), Commit: proto.Uint64(5)},
	})
	var lost *LostLogError
	if !errors.As(err, &lost) {
		t.Fatal(err)
	}
}

// TestLostLogRejects checks that the proposals of the pass that detects the loss are rejected.
func TestLostLogRejects(t *testing.T) {
	n := newNode(t, 1, nil, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}, {ID: 2}} })
	n.Start()
	started, goOn := make(chan struct{}), make(chan struct{})
	n.Do(func(*raft.RawNode) { close(started); <-goOn })
	await(t, started, "the raft lock")
	_, rejected := propose(t, n.Replica, "mine") // for the next pass, like the message
	n.Receive(
		&pb.Message{
			Type:   pb.MsgHeartbeat.Enum(),
			From:   proto.Uint64(2),
			To:     proto.Uint64(1),
			Term:   proto.Uint64(5),
			Commit: proto.Uint64(100),
		},
	)
	close(goOn)
	if err := await(t, rejected, "the refusal"); !errors.Is(err, ErrStopped) {
		t.Error(err)
	}
	var lost *LostLogError
	n.machine.until("the failure", func() bool { return errors.As(n.machine.failure, &lost) })
}
