package replica

import (
	"fmt"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// TestWaitingProposalsOnce has proposals from several members reach a leader in one pass, with log space
// for only a few at a time. Each must be appended exactly once, in its sender's order.
func TestWaitingProposalsOnce(t *testing.T) {
	for _, first := range []int{0, 1, 2, 5} { // number of proposals that fit at first
		t.Run(fmt.Sprint(first), func(t *testing.T) {
			c := newCluster(t, nil)
			l := c.leader()
			c.proposeUntil(l, "warm", c.nodes...)
			if err := l.OnLog(func() error { return nil }); err != nil { // until all of them are stored
				t.Fatal(err)
			}
			const each = 4
			size, before := int64(len("2/0")), len(l.machine.capture().ents)
			l.log.fill(int64(first) * (recordBytes + size))
			l.raftMu.Lock() // prevent a pass until all proposals have been received
			for i := range each {
				for _, from := range c.others(l) {
					l.Receive(&pb.Message{Type: pb.MsgProp.Enum(), From: proto.Uint64(uint64(from.id)), To: proto.Uint64(uint64(l.id)),
						Entries: []*pb.Entry{{Data: fmt.Appendf(nil, "%d/%d", from.id, i)}}})
				}
				must(t, l.Queue(&Proposal{Data: fmt.Appendf(nil, "%d/%d", l.id, i)}))
			}
			l.raftMu.Unlock()
			for n := first; n < len(c.nodes)*each; n++ { // the clocks do not move, so the leader stays
				l.machine.until(fmt.Sprint(n, " proposals"), func() bool { return len(l.machine.applied) >= before+n })
				l.log.set(func(log *memLog) { log.free += recordBytes + size })
				l.settle(t)
			}
			l.machine.until("all proposals", func() bool { return len(l.machine.applied) >= before+len(c.nodes)*each })
			l.log.empty()
			propose(t, l.Replica, "last") // any duplicates would be applied before this entry
			for _, n := range c.nodes {
				n.machine.untilApplied("last")
			}
			for _, n := range c.nodes {
				next := map[byte]byte{}
				got := n.machine.data()
				for _, d := range got[1 : len(got)-1] {
					if d[2] != '0'+next[d[0]] {
						t.Fatalf("member %d applied %v, want each proposal once and in order", n.id, got)
					}
					next[d[0]]++
				}
				if len(got) != 2+len(c.nodes)*each {
					t.Fatalf("member %d applied %v, want %d entries", n.id, got, 2+len(c.nodes)*each)
				}
			}
			c.agree()
		})
	}
}
