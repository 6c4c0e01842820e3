package membersvc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/config"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/membership"
)

// MemberList lists the members.
func (m *Manager) MemberList(ctx context.Context, r *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	if r.Linearizable {
		if err := m.cfg.Member.Linearize(ctx); err != nil {
			return nil, err
		}
	}
	if err := m.cfg.Callers.CheckKnown(ctx); err != nil {
		return nil, err
	}
	return &pb.MemberListResponse{Header: m.header(), Members: pbMembers(m.cfg.Members.All())}, nil
}

// errAlone is returned by MemberAdd if Config.Alone is set.
var errAlone = errs.New(errs.Unimplemented, "etcdserver: this member runs alone, without a peer transport")

// maxPeerURLs limits the work for a new member: as in etcd, its URLs are parsed before the caller is
// checked.
const maxPeerURLs = 1024

// MemberAdd adds a voter or a learner. Like etcd, it keeps duplicate URLs, because the new member's ID depends
// on the exact list of URLs.
func (m *Manager) MemberAdd(ctx context.Context, r *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	if len(r.PeerURLs) > maxPeerURLs {
		return nil, errs.ErrMemberBadURLs
	}
	urls, err := config.ParseURLList(r.PeerURLs)
	if err != nil {
		return nil, errs.ErrMemberBadURLs
	}
	if err := m.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if m.cfg.Alone {
		return nil, errAlone
	}
	now := m.cfg.Clock.Now()
	added := membership.Member{PeerURLs: urls.Strings(), IsLearner: r.IsLearner}
	added.ID = membership.NewID(added.PeerURLs, "", &now)
	typ := raftpb.ConfChangeAddNode
	if added.IsLearner {
		typ = raftpb.ConfChangeAddLearnerNode
	}
	check := func() error { return m.checkAdd(added.IsLearner) }
	all, err := m.change(ctx, check, typ, added.ID, &membership.Change{Member: added})
	if err != nil {
		return nil, err
	}
	return &pb.MemberAddResponse{Header: m.header(), Members: pbMembers(all), Member: pbMember(added)}, nil
}

// MemberRemove removes a member permanently.
func (m *Manager) MemberRemove(ctx context.Context, r *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	if err := m.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	id := base.MemberID(r.ID)
	all, err := m.change(ctx, func() error { return m.checkRemove(id) }, raftpb.ConfChangeRemoveNode, id, nil)
	if err != nil {
		return nil, err
	}
	return &pb.MemberRemoveResponse{Header: m.header(), Members: pbMembers(all)}, nil
}

// MemberUpdate changes the peer URLs of a member. It validates the URLs because etcd members accept a malformed URL
// and then panic at every startup.
func (m *Manager) MemberUpdate(ctx context.Context, r *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	if err := m.cfg.Callers.CheckRoot(ctx); err != nil {
		return nil, err
	}
	updated := membership.Member{ID: base.MemberID(r.ID), PeerURLs: r.PeerURLs}
	current, known := m.cfg.Members.Get(updated.ID)
	// Many releases of etcd 3.5 replace this flag along with the URLs, and would list a learner as a voter.
	updated.IsLearner = current.IsLearner
	if known { // an unknown member is rejected later, as not found
		if _, err := config.ParseURLList(r.PeerURLs); err != nil {
			return nil, errs.ErrMemberBadURLs
		}
	}
	all, err := m.change(
		ctx,
		func() error { return nil },
		raftpb.ConfChangeUpdateNode,
		updated.ID,
		&membership.Change{Member: updated},
	)
	if err != nil {
		return nil, err
	}
	return &pb.MemberUpdateResponse{Header: m.header(), Members: pbMembers(all)}, nil
}

// Replace removes a member and adds a learner. It makes two separate changes because etcd does not support
// joint changes. It does nothing if both changes are already done. It fails if only the removal is done, because an
// operator may have removed the member. The caller must have checked that the cluster can do without the old
// member.
func (m *Manager) Replace(ctx context.Context, old base.MemberID, learner membership.Member) (err error) {
	if _, bad := config.ParseURLList(learner.PeerURLs); bad != nil {
		return errs.ErrMemberBadURLs
	}
	voters := len(m.cfg.Members.Voters())
	unchanged := func() error { // detects another change that this change had to wait for
		if len(m.cfg.Members.Voters()) != voters {
			return errs.ErrUnhealthy
		}
		return nil
	}
	if m.cfg.Members.IsRemoved(old) {
		if _, added := m.cfg.Members.Get(learner.ID); !added {
			return errors.New("the member was removed, and does not add itself again")
		}
		return nil
	}
	_, err = m.change(ctx, unchanged, raftpb.ConfChangeRemoveNode, old, nil)
	if err == nil {
		learner.IsLearner = true
		_, err = m.change(
			ctx,
			func() error { return nil },
			raftpb.ConfChangeAddLearnerNode,
			learner.ID,
			&membership.Change{Member: learner},
		)
	}
	return err
}

// changePause is how long to wait before retrying a change that collided with another change.
const changePause = 50 * time.Millisecond

// change proposes a membership change if the check function allows it, and returns the resulting members. Only one
// change can be in progress at a time, so it waits for any other change and then calls the check function again.
func (m *Manager) change(
	ctx context.Context,
	check func() error,
	typ raftpb.ConfChangeType,
	id base.MemberID,
	ch *membership.Change,
) ([]membership.Member, error) {
	cc := &raftpb.ConfChange{Type: typ.Enum(), NodeId: proto.Uint64(uint64(id))}
	if ch != nil {
		var err error
		if cc.Context, err = json.Marshal(ch); err != nil {
			return nil, err
		}
	}
	for {
		if err := check(); err != nil {
			return nil, err
		}
		if err := m.checkLearners(ctx, cc); err != nil {
			return nil, err
		}
		all, err := m.cfg.Member.ProposeChange(ctx, cc)
		switch {
		case err == nil:
			m.cfg.Logger.Info("applied a configuration change through raft", zap.Stringer("local-member-id", m.cfg.ID),
				zap.Stringer("raft-conf-change", typ), zap.Stringer("raft-conf-change-node-id", id))
			return all, nil
		case !errors.Is(err, replica.ErrConfPending):
			return nil, err
		case !m.cfg.Life.Sleep(ctx, changePause):
			return nil, cmp.Or(ctx.Err(), error(errs.ErrStopped))
		}
	}
}

// checkLearners keeps a learner that exceeds --max-learners out of the log. The entry would be rejected when
// it is applied, but not by a member that replays it with a higher limit.
func (m *Manager) checkLearners(ctx context.Context, cc *raftpb.ConfChange) error {
	if cc.GetType() != raftpb.ConfChangeAddLearnerNode {
		return nil
	}
	if m.cfg.Member.Linearize(ctx) != nil {
		return ctx.Err() // otherwise the proposal waits for a leader, as in etcd
	}
	if _, err := m.cfg.Members.Validate(cc); errors.Is(err, errs.ErrTooManyLearners) {
		return err
	}
	return nil
}

// header returns a response header. Membership responses have no revision.
func (m *Manager) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{
		ClusterId: uint64(m.cfg.ClusterID),
		MemberId:  uint64(m.cfg.ID),
		RaftTerm:  uint64(m.cfg.Leader.RaftTerm()),
	}
}

func pbMembers(all []membership.Member) []*pb.Member {
	out := make([]*pb.Member, len(all))
	for i, m := range all {
		out[i] = pbMember(m)
	}
	return out
}

func pbMember(m membership.Member) *pb.Member {
	return &pb.Member{
		ID:         uint64(m.ID),
		Name:       m.Name,
		PeerURLs:   m.PeerURLs,
		ClientURLs: m.ClientURLs,
		IsLearner:  m.IsLearner,
	}
}
