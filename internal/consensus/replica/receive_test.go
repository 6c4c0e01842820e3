package replica

import (
	"fmt"
	"sync/atomic"
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

func message(typ pb.MessageType, from, term uint64) *pb.Message {
	return &pb.Message{Type: typ.Enum(), From: proto.Uint64(from), To: proto.Uint64(1), Term: proto.Uint64(term)}
}

// TestReceiveRejects checks that messages that no member sends, or that would make raft panic, are rejected.
func TestReceiveRejects(t *testing.T) {
	n := newCluster(t, nil).nodes[0]
	entry := func(index, term uint64) *pb.Entry {
		return &pb.Entry{Index: proto.Uint64(index), Term: proto.Uint64(term)}
	}
	with := func(m *pb.Message, change func(*pb.Message)) *pb.Message { change(m); return m }
	for name, m := range map[string]*pb.Message{
		"empty":              {},
		"for another member": with(message(pb.MsgHeartbeat, 2, 1), func(m *pb.Message) { m.To = proto.Uint64(2) }),
		"without a sender":   message(pb.MsgHeartbeat, 0, 1),
		"from the log":       message(pb.MsgStorageAppendResp, raft.LocalAppendThread, 1),
		"from the applier":   message(pb.MsgAppResp, raft.LocalApplyThread, 1),
		"from ourselves":     message(pb.MsgAppResp, 1, 1),
		"a tick":             message(pb.MsgBeat, 2, 1),
		"campaign":           message(pb.MsgHup, 2, 1),
		"storage":            message(pb.MsgStorageAppend, 2, 1),
		"unreachable":        message(pb.MsgUnreachable, 2, 1),
		"snapshot status":    message(pb.MsgSnapStatus, 2, 1),
		"forget the leader":  message(pb.MsgForgetLeader, 2, 1),
		"unknown":            message(pb.MessageType(99), 2, 1),
		"empty proposal":     message(pb.MsgProp, 2, 0),
		"proposal of a term": with(message(pb.MsgProp, 2, 3), func(m *pb.Message) { m.Entries = []*pb.Entry{{}} }),
		"read of nothing":    message(pb.MsgReadIndex, 2, 0),
		"read of two":        with(message(pb.MsgReadIndex, 2, 0), func(m *pb.Message) { m.Entries = []*pb.Entry{{}, {}} }),
		"bad change": with(message(pb.MsgProp, 2, 0), func(m *pb.Message) {
			m.Entries = []*pb.Entry{{Type: pb.EntryConfChange.Enum(), Data: []byte{0xff}}}
		}),
		"change of version 2": with(message(pb.MsgProp, 2, 0), func(m *pb.Message) {
			m.Entries = []*pb.Entry{{Type: pb.EntryConfChangeV2.Enum()}}
		}),
		"entries with a gap": with(message(pb.MsgApp, 2, 1),
			func(m *pb.Message) { m.Entries = []*pb.Entry{entry(1, 1), entry(3, 1)} }),
		"entries behind a gap":  with(message(pb.MsgApp, 2, 1), func(m *pb.Message) { m.Entries = []*pb.Entry{entry(2, 1)} }),
		"entries of no term":    with(message(pb.MsgApp, 2, 1), func(m *pb.Message) { m.Entries = []*pb.Entry{entry(1, 0)} }),
		"entries of the future": with(message(pb.MsgApp, 2, 1), func(m *pb.Message) { m.Entries = []*pb.Entry{entry(1, 2)} }),
		"no snapshot":           message(pb.MsgSnap, 2, 1),
		"empty snapshot":        with(message(pb.MsgSnap, 2, 1), func(m *pb.Message) { m.Snapshot = &pb.Snapshot{} }),
		"short read context":    with(message(pb.MsgHeartbeatResp, 2, 1), func(m *pb.Message) { m.Context = []byte{1} }),
	} {
		if n.Receive(m) {
			t.Errorf("%s: Receive = true, want false", name)
		}
	}
	for typ := pb.MsgHup; typ <= pb.MsgForgetLeader; typ++ { // accepted messages must not cause a panic
		for from := range uint64(4) {
			n.Receive(message(typ, from, 0))
			n.Receive(message(typ, from, 1))
			n.Receive(with(message(typ, from, 0), func(m *pb.Message) { m.Entries = []*pb.Entry{{}} }))
			n.Receive(with(message(typ, from, 1), func(m *pb.Message) { m.Entries = []*pb.Entry{{}} }))
		}
	}
	n.settle(t)
	n.settle(t)
}

// TestReceiveIsBounded checks that while the loop is blocked, messages are queued up to the limits. Messages
// without entries are still accepted.
func TestReceiveIsBounded(t *testing.T) {
	var dropped atomic.Int32
	n := newNode(t, 1, nil, func(c *Config) {
		c.MaxReceivedMessages, c.MaxReceivedBytes = 10, 5000
		c.Hooks.Dropped = func(pb.MessageType) { dropped.Add(1) }
	})
	n.Start()
	flood := func(m *pb.Message) (accepted int) {
		for range 1000 {
			if n.Receive(m) {
				accepted++
			}
		}
		return accepted
	}
	gate := make(chan struct{})
	entered := make(chan struct{})
	n.Do(func(*raft.RawNode) { close(entered); <-gate })
	await(t, entered, "the loop")
	big, small := message(pb.MsgProp, 2, 0), message(pb.MsgProp, 2, 0)
	big.Entries, small.Entries = []*pb.Entry{{Data: make([]byte, 1500)}}, []*pb.Entry{{}}
	if got := flood(big); got != 2 {
		t.Errorf("%d large messages were accepted, want 2", got)
	}
	if got := flood(small); got < 1 || got > 8 {
		t.Errorf("%d small messages were accepted after the large ones, want 1 to 8", got)
	}
	if got := flood(message(pb.MsgHeartbeat, 2, 0)); got != 10 {
		t.Errorf("%d heartbeats were accepted, want 10", got)
	}
	close(gate)
	n.settle(t)
	n.settle(t)
	// The loop is holding the proposals because there is no leader. They still count against the limits.
	for range 20 {
		flood(small)
		n.settle(t)
	}
	held := make(chan int, 1)
	n.Do(func(*raft.RawNode) { held <- len(n.forwarded) })
	if got := await(t, held, "the held ones"); got > 10 {
		t.Errorf("%d forwarded messages are held, want at most 10", got)
	}
	if dropped.Load() == 0 {
		t.Error("no dropped messages were counted")
	}
	huge := message(pb.MsgProp, 2, 0)
	huge.Entries = []*pb.Entry{{Data: make([]byte, 100000)}}
	if empty := newNode(t, 1, nil, func(c *Config) { c.MaxReceivedBytes = 5000 }); !empty.Receive(huge) {
		t.Error("Receive of a first proposal that is larger than the limit = false, want true")
	}
	n.Stop()
	if n.Receive(small) {
		t.Error("Receive after Stop = true, want false")
	}
}

// TestUnstoredIsBounded checks that entries are dropped while too many wait for the disk.
func TestUnstoredIsBounded(t *testing.T) {
	n := newNode(t, 1, nil, func(c *Config) {
		c.Bootstrap, c.MaxUnstoredBytes = []Peer{{ID: 1}, {ID: 2}}, 1000
	})
	n.Start()
	n.machine.until("the first members", func() bool { return len(n.machine.applied) == 2 })
	resume := n.stallDisk()
	send := func(index uint64) bool {
		m := message(pb.MsgApp, 2, 1)
		m.Index, m.LogTerm = proto.Uint64(index-1), proto.Uint64(1)
		m.Entries = []*pb.Entry{{Index: proto.Uint64(index), Term: proto.Uint64(1), Data: make([]byte, 400)}}
		ok := n.Receive(m)
		n.settle(t)
		n.settle(t)
		return ok
	}
	accepted := uint64(0)
	for send(3 + accepted) {
		accepted++
		if accepted > 100 {
			t.Fatal("more than 100 messages were accepted, want 3")
		}
	}
	if accepted != 3 {
		t.Errorf("%d messages were accepted, want 3", accepted)
	}
	if !n.Receive(message(pb.MsgHeartbeat, 2, 1)) {
		t.Error("Receive of a heartbeat = false, want true")
	}
	resume()
	for !send(3 + accepted) {
		n.settle(t)
	}
}

// TestForwardedProposalsAreHeld checks that forwarded proposals wait until there is a leader.
func TestForwardedProposalsAreHeld(t *testing.T) {
	sent := make(chan *pb.Message, 100)
	n := newNode(t, 1, func(ms []*pb.Message) {
		for _, m := range ms {
			sent <- m
		}
	}, func(c *Config) { c.Bootstrap = []Peer{{ID: 1}, {ID: 2}, {ID: 3}} })
	n.Start()
	for i := range 3 {
		m := message(pb.MsgProp, 2, 0)
		m.Term, m.Entries = nil, []*pb.Entry{{Data: fmt.Append(nil, i)}}
		if !n.Receive(m) {
			t.Fatal("Receive of a proposal = false, want true")
		}
		n.settle(t)
	}
	if len(sent) > 0 {
		t.Fatalf("the member sent %v, want no messages", <-sent)
	}
	n.Receive(message(pb.MsgHeartbeat, 3, 5))
	for i := range 3 {
		m := await(t, sent, "a proposal")
		for m.GetType() == pb.MsgHeartbeatResp {
			m = await(t, sent, "a proposal")
		}
		if m.GetType() != pb.MsgProp || m.GetTo() != 3 || m.GetFrom() != 2 || string(m.Entries[0].Data) != fmt.Sprint(i) {
			t.Errorf("the member sent %v, want a MsgProp from 2 to 3 with data %v", m, i)
		}
	}
}

// TestUnreachable checks that a report is stored once, however often it is repeated. It may come at any time.
func TestUnreachable(t *testing.T) {
	c := newCluster(t, nil)
	l := c.leader()
	for range 1000 {
		l.Unreachable(c.others(l)[0].id)
		l.Unreachable(99)
	}
	l.SnapshotSent(c.others(l)[0].id, true)
	l.SnapshotSent(99, false)
	c.proposeUntil(l, "continues", c.nodes...)
}

// TestReadsFromDiskAreFew has raft request many entries at once. Each follower gets one part per
// step.
func TestReadsFromDiskAreFew(t *testing.T) {
	log := &memLog{}
	var ents []*pb.Entry
	for i := range uint64(100) {
		ents = append(ents, &pb.Entry{Index: proto.Uint64(i + 1), Term: proto.Uint64(1), Data: make([]byte, 300<<10)})
	}
	must(t, log.Append(nil, ents, true))
	s := newStorage(&Config{Log: log, Last: 100})
	read := func(lo uint64) int {
		got, err := s.Entries(lo, 101, 64<<20)
		must(t, err)
		return len(got)
	}
	if got := read(1); got != 3 {
		t.Errorf("read(1) returned %d entries, want 3", got)
	}
	s.reads.reset()
	step := func(los ...uint64) (got []int) {
		_ = s.reads.sending(func() error {
			for _, lo := range los {
				got = append(got, read(lo))
			}
			return nil
		})
		return got
	}
	for _, c := range []struct {
		los  []uint64
		want string
	}{
		{[]uint64{1, 4}, "[3 0]"}, // one follower requests several parts
		{[]uint64{4, 7, 30}, "[3 0 3]"},
		{[]uint64{7, 50}, "[3 0]"}, // the limit is four in one pass
	} {
		if got := fmt.Sprint(step(c.los...)); got != c.want {
			t.Errorf("reads at %v gave %s entries, want %s", c.los, got, c.want)
		}
	}
	if got := read(70); got != 3 {
		t.Errorf("a read that is not for sending gave %d", got)
	}
	s.reads.reset()
	if got := fmt.Sprint(step(10)); got != "[3]" {
		t.Errorf("step(10) after the reset = %s, want [3]", got)
	}
}
