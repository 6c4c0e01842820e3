package replica

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// TestAloneAfterPowerCut covers a restart where the commit index on disk may be old. A single voter knows what is
// committed only after it has applied an entry of its own term. Before that, it may not have applied entries
// that it had acknowledged before the power cut.
func TestAloneAfterPowerCut(t *testing.T) {
	for name, conf := range map[string]*pb.ConfState{
		"without learners": {Voters: []uint64{1}},
		"with a learner":   {Voters: []uint64{1}, Learners: []uint64{2}},
	} {
		t.Run(name, func(t *testing.T) {
			want := Alone
			if len(conf.Learners) > 0 {
				want = OnlyVoter
			}
			hold := make(chan struct{})
			release := sync.OnceFunc(func() { close(hold) })
			n := newNode(t, 1, nil, func(c *Config) {
				log := c.Log.(*memLog)
				for i := range 8 {
					log.ents = append(
						log.ents,
						&pb.Entry{Index: proto.Uint64(uint64(i) + 1), Term: proto.Uint64(2), Data: fmt.Append(nil, i+1)},
					)
				}
				log.hard = &pb.HardState{Term: proto.Uint64(2), Vote: proto.Uint64(1), Commit: proto.Uint64(5)}
				log.synced, log.holds = log.hard, hold
				log.open(0, 0, c)
				c.ConfState = conf
			})
			t.Cleanup(release)
			n.Start()
			n.machine.untilApplied("5")
			n.machine.until("leadership", func() bool { return n.State().IsLeader })
			for range 3 {
				n.settle(t)
				if got := n.Alone(); got != NotAlone {
					t.Fatalf("%d before an entry of its term is stored, with %v applied", got, n.machine.data())
				}
			}
			release()
			(&cluster{t: t, nodes: []*node{n}}).tickUntil("aloneness", func() bool { return n.Alone() == want })
			if got := n.machine.data(); !slices.Equal(got, []string{"1", "2", "3", "4", "5", "6", "7", "8"}) {
				t.Errorf("with Alone() = %d, applied entries = %v, want 1 through 8", want, got)
			}
		})
	}
}
