package repair

import (
	"context"
	"io"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/hashcheck"
	"keelson/internal/state/alarm"
	"keelson/internal/state/membership"
	"keelson/internal/storage/revlog"
)

// Running holds the parts of a running member that repairs use, both on the damaged member and on the leader.
type Running struct {
	ID        base.MemberID
	ClusterID base.ClusterID
	// Digests is set if the members compare their digests.
	Digests bool

	Members    *membership.Store
	Alarms     *alarm.Store
	Member     Member
	Leadership Leadership
	Membership Membership
	Hashes     Hashes
	Snapshots  Snapshots
	// Generation returns the generation of the cluster, whose ID is 0 while it is unknown.
	Generation func() base.Generation
	// Progress reports how much of the log each member has. It returns false if this member is not the leader.
	Progress func(context.Context) (replica.Progress, bool)
	Clock    clock.Clock
	Life     *lifecycle.Group
}

// Member reports the state of the running member.
type Member interface {
	// Ready is closed when the member has caught up after startup.
	Ready() <-chan struct{}
	IsLearner() bool
	// Linearize waits until everything that is committed now is applied here.
	Linearize(ctx context.Context) error
	// Applied returns the last applied index.
	Applied() base.Index
	// Log returns the current revision log.
	Log() *revlog.Log
}

// Leadership is the subset of leader.Tracker that repairs use.
type Leadership interface {
	// Term returns the term in which this member is the leader, or 0 if it is not the leader.
	Term() base.Term
	Resign()
	ConnectedSince(id base.MemberID, then time.Time) bool
}

// Membership changes the members of the cluster, as membersvc.Manager does.
type Membership interface {
	Replace(ctx context.Context, old base.MemberID, learner membership.Member) error
	Promote(ctx context.Context, id base.MemberID) ([]membership.Member, error)
}

// Hashes compares the members' data, as hashcheck.Checker does.
type Hashes interface {
	Outvoted() <-chan struct{}
	CompareDigests(ctx context.Context)
	Equality() hashcheck.Equality
	CheckWitnesses(ctx context.Context, against base.MemberID) error
	ConfirmData(ctx context.Context, without base.MemberID, bytes int64) error
}

// Snapshots writes this member's state for another member, as catchup.Manager does.
type Snapshots interface {
	Write(ctx context.Context, w io.Writer, to base.MemberID, begin func(*raftpb.Message) error) error
}
