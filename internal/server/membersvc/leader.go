package membersvc

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

// Decision is a change of the membership that the leader has decided on by itself.
type Decision struct {
	// Term is the term in which this member led, and Members is the membership that it knew, when it decided.
	Term    base.Term
	Members []membership.Member
	Type    raftpb.ConfChangeType
	Change  membership.Change
}

var errOutdated = errors.New("the membership has changed since the decision")

// Decide carries out a decision, unless the leader or the membership has changed since it was made. It waits until
// the change is applied or the term is over, so a caller that makes one call at a time never has two changes under way.
// The checks of --strict-reconfig-check are left to the caller.
func (m *Manager) Decide(ctx context.Context, d Decision) error {
	if err := m.cfg.Member.Linearize(ctx); err != nil {
		return err
	}
	same := func(a, b membership.Member) bool {
		return a.ID == b.ID && a.IsLearner == b.IsLearner && slices.Equal(a.PeerURLs, b.PeerURLs)
	}
	if !slices.EqualFunc(d.Members, m.cfg.Members.All(), same) {
		return errOutdated
	}
	cc := &raftpb.ConfChange{Type: d.Type.Enum(), NodeId: proto.Uint64(uint64(d.Change.ID))}
	if d.Type != raftpb.ConfChangeRemoveNode {
		var err error
		cc.Context, err = json.Marshal(d.Change)
		if err != nil {
			return err
		}
	}
	if _, err := m.cfg.Members.Validate(cc); err != nil {
		return err
	}
	return m.cfg.ProposeAsLeader(ctx, d.Term, cc)
}
