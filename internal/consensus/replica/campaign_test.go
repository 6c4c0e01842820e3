package replica

import (
	"testing"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// absent ticks a follower repeatedly, without any message from its leader. It returns the tick at which the
// follower campaigned, or 0 if it did not campaign.
func absent(t *testing.T, f *node, ticks int) (campaigned int) {
	t.Helper()
	f.Do(func(*raft.RawNode) {
		f.absence = absence{}
		for i := 1; i <= ticks && campaigned == 0; i++ {
			f.campaignIfLeaderLost()
			if f.absence.campaigned {
				campaigned = i
			}
		}
	})
	f.settle(t)
	return campaigned
}

// TestVotersCampaignInOrder checks that voters that have lost both the leader and the connection campaign
// one tick apart, and that the first campaigns as soon as all others are certain to vote for it.
func TestVotersCampaignInOrder(t *testing.T) {
	var lost base.MemberID
	c := newClusterOf(t, 5, 5, func(cfg *Config) {
		cfg.Connected = func(id base.MemberID) bool { return id != lost }
	})
	old := c.leader()
	c.proposeUntil(old, "all know all", c.nodes...)
	for _, n := range c.nodes {
		c.setCut(n.id, true) // it cannot win the election
	}
	lost = old.id
	for rank, f := range c.others(old) {
		if got, want := absent(t, f, 100), f.cfg.ElectionTicks+1+rank; got != want {
			t.Errorf("voter %d campaigned after %d ticks, expected %d", rank, got, want)
		}
	}
}

// TestNoEarlyCampaign checks that a follower does not campaign early if only the heartbeats or only the
// connection are missing.
func TestNoEarlyCampaign(t *testing.T) {
	connected := true
	c := newCluster(t, func(cfg *Config) { cfg.Connected = func(base.MemberID) bool { return connected } })
	old := c.leader()
	c.proposeUntil(old, "all know all", c.nodes...)
	f := c.others(old)[0]
	c.setCut(f.id, true)
	if got := absent(t, f, 100); got != 0 {
		t.Errorf("a connected follower campaigned after %d ticks, want no campaign", got)
	}
	f.Do(func(*raft.RawNode) { connected = false })
	if got := absent(t, f, f.cfg.ElectionTicks); got != 0 {
		t.Errorf("it campaigned after %d ticks, inside the election timeout", got)
	}
	f.Do(func(*raft.RawNode) {
		f.heard(&pb.Message{Type: pb.MsgHeartbeat.Enum(), From: proto.Uint64(uint64(old.id))})
		if f.absence.ticks != 0 {
			t.Error("the leader was heard, and its absence is still counted")
		}
	})
	f.settle(t)
}

// TestClusterWithoutLeader checks that the cluster continues after the loss of its leader.
func TestClusterWithoutLeader(t *testing.T) {
	var c *cluster
	c = newClusterOf(t, 5, 5, func(cfg *Config) {
		cfg.Connected = func(id base.MemberID) bool { return !c.isCut(id) }
	})
	for range 2 {
		old := c.leader()
		c.setCut(old.id, true)
		next := c.leader()
		c.proposeUntil(next, "after "+old.id.String(), next)
	}
	c.agree()
}
