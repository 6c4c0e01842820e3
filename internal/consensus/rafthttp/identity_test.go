package rafthttp

import (
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
)

// TestOpenStreamsAreCheckedAgain connects a member that has a generation to one that has none yet. When the second
// member learns another ID, the streams in both directions must end.
func TestOpenStreamsAreCheckedAgain(t *testing.T) {
	var learned atomic.Uint64
	old := newNode(t, 1, func(c *Config) {
		c.Lineage = func() base.Lineage { return base.Lineage{Generation: base.Generation{ID: 7}} }
	})
	wiped := newNode(t, 2, func(c *Config) {
		c.Lineage = func() base.Lineage {
			return base.Lineage{Generation: base.Generation{ID: base.GenerationID(learned.Load())}}
		}
	})
	meet(t, old, wiped)
	eventually(t, "the identity of the peer", func() bool { return wiped.peer(1).identity.Load() != nil })
	learned.Store(8)
	old.Send([]*pb.Message{heartbeat(1, 2, 1)})
	wiped.Send([]*pb.Message{heartbeat(2, 1, 1)})
	eventually(t, "both members to see another generation", func() bool {
		_, oldSees := old.OtherGeneration(2)
		_, wipedSees := wiped.OtherGeneration(1)
		return oldSees && wipedSees && !old.connected(2) && !wiped.connected(1)
	})
	for _, n := range []*node{old, wiped} {
		n.raft.note(func() {
			if len(n.raft.got) > 0 {
				t.Errorf("member %s received %v from another generation, want nothing", n.id, n.raft.got)
			}
		})
	}
}
