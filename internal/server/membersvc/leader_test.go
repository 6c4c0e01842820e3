package membersvc

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

// linearizer is a Member whose linearizable read calls a function.
type linearizer struct {
	Member
	read func() error
}

func (l linearizer) Linearize(context.Context) error { return l.read() }

// TestDecide checks that a decision is proposed only for its term, and only if a linearizable read shows that the
// membership is still the one that the leader knew.
func TestDecide(t *testing.T) {
	learner := membership.Member{ID: 2, PeerURLs: []string{"b"}, IsLearner: true}
	apply := func(typ raftpb.ConfChangeType, ch membership.Change) func(*membership.Store) error {
		return func(s *membership.Store) error {
			s.Apply(typ, ch)
			return nil
		}
	}
	promotion := membership.Change{Member: membership.Member{ID: 2}, IsPromote: true}
	move := membership.Change{Member: membership.Member{ID: 2, PeerURLs: []string{"c"}, IsLearner: true}}
	addition := membership.Change{Member: membership.Member{ID: 3, PeerURLs: []string{"c"}}}
	for _, c := range []struct {
		name     string
		read     func(*membership.Store) error
		wantTerm base.Term // 0 if nothing may be proposed
	}{
		{"no change", func(*membership.Store) error { return nil }, 7},
		{"a failed read", func(*membership.Store) error { return errors.New("no quorum") }, 0},
		{"a promotion", apply(raftpb.ConfChangeAddNode, promotion), 0},
		{"a move", apply(raftpb.ConfChangeUpdateNode, move), 0},
		{"a new member", apply(raftpb.ConfChangeAddNode, addition), 0},
	} {
		members := membership.NewStore(1)
		members.Apply(raftpb.ConfChangeAddLearnerNode, membership.Change{Member: learner})
		m, _, _ := newFollower(members)
		m.cfg.Member = linearizer{read: func() error { return c.read(members) }}
		var got base.Term
		m.cfg.ProposeAsLeader = func(_ context.Context, term base.Term, _ *raftpb.ConfChange) error {
			got = term
			return nil
		}
		err := m.Decide(t.Context(), Decision{
			Term: 7, Members: members.All(), Type: raftpb.ConfChangeRemoveNode, Change: membership.Change{Member: learner},
		})
		if got != c.wantTerm || (err == nil) != (c.wantTerm != 0) {
			t.Errorf("after %s, Decide = %v and proposed in term %d, want term %d", c.name, err, got, c.wantTerm)
		}
	}
}
