package server

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/server/membersvc"
	"keelson/internal/state/membership"
)

// decideToAdd returns a leader's decision to add a learner.
func decideToAdd(l *node) membersvc.Decision {
	learner := membership.Member{ID: 99, PeerURLs: []string{"http://learner:2380"}, IsLearner: true}
	return membersvc.Decision{
		Term: l.leader.Term(), Members: l.cfg.Machine.Members.All(),
		Type: raftpb.ConfChangeAddLearnerNode, Change: membership.Change{Member: learner},
	}
}

// TestDecisionOfThePast checks that a leader's decision takes effect only in its term, and only on the membership that
// the leader knew.
func TestDecisionOfThePast(t *testing.T) {
	c := newCluster(t, 3, nil)
	decide := func(nd *node, d membersvc.Decision) error {
		return c.run("a decision", func() error { return nd.Cluster.Decide(t.Context(), d) })
	}
	old := c.leader()
	past := decideToAdd(old)
	l := c.replace(old)
	if err := decide(old, past); err == nil {
		t.Error("Decide on a deposed leader succeeded, want an error")
	}
	if err := decide(l, past); err == nil {
		t.Error("Decide for an earlier term succeeded, want an error")
	}
	outdated := decideToAdd(l)
	outdated.Members = outdated.Members[:2]
	if err := decide(l, outdated); err == nil {
		t.Error("Decide for another membership succeeded, want an error")
	}
	c.advance(2 * changeAgain)
	must(t, c.run("a read", func() error { return l.Linearize(t.Context()) }))
	if got := l.cfg.Machine.Members.All(); len(got) != 3 {
		t.Fatalf("after the rejected decisions, the members are %v, want the first three", got)
	}
	must(t, decide(l, decideToAdd(l)))
	if got := l.cfg.Machine.Members.All(); len(got) != 4 {
		t.Errorf("after a current decision, the members are %v, want four", got)
	}
}

// TestDecisionWithoutQuorum checks that a leader that is cut off does not wait forever, not even
// for a change that it has appended. Its pilot could otherwise never begin a recovery.
func TestDecisionWithoutQuorum(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	d := decideToAdd(l)
	c.cutOff(l.id, true)
	removal := &raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(c.others(l)[0].id))}
	appended := later(func() error { return l.ProposeChangeAsLeader(t.Context(), d.Term, removal) })
	if err := c.run("a decision", func() error { return l.Cluster.Decide(t.Context(), d) }); err == nil {
		t.Error("Decide without a quorum succeeded, want an error")
	}
	if err := result(c, "the end of the term", appended); err == nil {
		t.Error("ProposeChangeAsLeader without a quorum succeeded, want an error")
	}
}
