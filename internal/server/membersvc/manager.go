package membersvc

import (
	"context"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/leader"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/membership"
)

// Config is the configuration of a Manager.
type Config struct {
	ID         base.MemberID
	ClusterID  base.ClusterID
	Name       string
	ClientURLs []string
	// Strict rejects changes that could cost the cluster its quorum.
	Strict bool
	// Alone means that the member has no peer transport, so no other member can join.
	Alone bool
	// RequestTimeout is the timeout of ProposeAttributes.
	RequestTimeout time.Duration

	Members *membership.Store
	Leader  *leader.Tracker
	Callers *caller.Resolver
	Peers   Peers
	Member  Member
	// ProposeAttributes puts a request into the log and waits until it is applied.
	ProposeAttributes func(context.Context, *membershippb.ClusterMemberAttrSetRequest) error
	// ProposeAsLeader proposes a change if this member leads in the given term, and waits until the change is applied
	// or the term is over.
	ProposeAsLeader func(context.Context, base.Term, *raftpb.ConfChange) error
	// Progress reports how much of the log each member has. It returns false if this member is not the leader or ctx
	// is done.
	Progress func(ctx context.Context) (replica.Progress, bool)
	Metrics  Metrics
	Clock    clock.Clock
	Life     *lifecycle.Group
	Logger   *zap.Logger
}

// Peers are the connections to the other members. All methods but Promote are called while
// an entry is applied and must not block.
type Peers interface {
	// AddPeer, UpdatePeer and RemovePeer track membership changes, and must be idempotent. SetPeers replaces the
	// whole set. None of them is called with this member's ID.
	AddPeer(id base.MemberID, urls []string)
	UpdatePeer(id base.MemberID, urls []string)
	RemovePeer(id base.MemberID)
	SetPeers(all map[base.MemberID][]string)
	// Promote asks the member at url to promote a learner. An *errs.Error is the member's response; any other
	// error means that it did not respond.
	Promote(ctx context.Context, url string, id base.MemberID, token string) ([]membership.Member, error)
}

// Member is the interface through which this package uses the member that it belongs to.
type Member interface {
	// Linearize waits until everything that is committed now is applied here.
	Linearize(ctx context.Context) error
	// ProposeChange proposes a membership change, waits without a timeout until it is applied, and returns the
	// resulting members. It assigns cc an ID. It returns replica.ErrConfPending while another change is in progress.
	ProposeChange(ctx context.Context, cc *raftpb.ConfChange) ([]membership.Member, error)
}

// Metrics counts promotions. Its methods are called from many goroutines.
type Metrics interface {
	PromoteSucceeded()
	PromoteFailed(reason string)
}

// Manager changes the membership and reacts to applied changes. It is safe for concurrent use.
type Manager struct {
	cfg       Config
	installed chan struct{} // wakes Publish
	leaving   chan bool     // tells Run to leave; true means immediately
	removed   chan struct{}

	limitRemovals func(remainingVoters int) error // may be nil
}

// New returns a Manager. It starts no goroutines.
func New(cfg Config) *Manager {
	return &Manager{
		cfg: cfg, installed: make(chan struct{}, 1), leaving: make(chan bool, 1), removed: make(chan struct{}),
	}
}

// ConnectPeers connects this member to exactly the current members.
func (m *Manager) ConnectPeers() {
	others := map[base.MemberID][]string{}
	for _, o := range m.cfg.Members.All() {
		if o.ID != m.cfg.ID {
			others[o.ID] = o.PeerURLs
		}
	}
	m.cfg.Peers.SetPeers(others)
}

// Installed is called after a snapshot from another member was installed.
func (m *Manager) Installed() {
	m.ConnectPeers()
	lifecycle.Signal(m.installed)
	if m.cfg.Members.IsRemoved(m.cfg.ID) {
		m.leave(false)
	}
}

// Changed is called after a membership change was applied. Raft already knows about the change.
func (m *Manager) Changed(res *state.Result) {
	local := []zap.Field{zap.Stringer("cluster-id", m.cfg.ClusterID), zap.Stringer("local-member-id", m.cfg.ID)}
	if res.Err != nil {
		m.cfg.Logger.Warn("a configuration change was rejected when it was applied", append(local, zap.Error(res.Err))...)
		return
	}
	id, ch := base.MemberID(res.Conf.GetNodeId()), res.Change
	self := id == m.cfg.ID
	switch {
	case res.Conf.GetType() == raftpb.ConfChangeRemoveNode:
		m.cfg.Logger.Info("removed member", append(local, zap.Stringer("removed-remote-peer-id", id))...)
		if self {
			m.leave(false)
		} else {
			m.cfg.Peers.RemovePeer(id)
		}
	case res.Conf.GetType() == raftpb.ConfChangeUpdateNode:
		m.cfg.Logger.Info(
			"updated member",
			append(local, zap.Stringer("updated-remote-peer-id", id), zap.Strings("updated-remote-peer-urls", ch.PeerURLs))...)
		if !self {
			m.cfg.Peers.UpdatePeer(id, ch.PeerURLs)
		}
	case ch.IsPromote:
		m.cfg.Logger.Info("promote member", append(local, zap.Stringer("promoted-member-id", id))...)
	default:
		m.cfg.Logger.Info("added member", append(local, zap.Stringer("added-peer-id", id),
			zap.Strings("added-peer-peer-urls", ch.PeerURLs), zap.Bool("added-peer-is-learner", ch.IsLearner))...)
		if !self {
			m.cfg.Peers.AddPeer(id, ch.PeerURLs)
		}
	}
}

// Removed is closed when this member has been removed from the cluster and must exit. Its data must then be
// deleted.
func (m *Manager) Removed() <-chan struct{} { return m.removed }

// Leave is called when another member reports that this member was removed. The Removed channel is closed soon
// after.
func (m *Manager) Leave() { m.leave(true) }

func (m *Manager) leave(atOnce bool) {
	select {
	case m.leaving <- atOnce:
	default: // it is leaving already
	}
}

// errRemoved is logged when this member has been removed.
var errRemoved = errors.New("the member has been permanently removed from the cluster")

// leaveDelay is how long a member continues after it has applied its own removal, so that the
// client gets its response.
const leaveDelay = time.Second

// Run closes the Removed channel once this member has been removed.
func (m *Manager) Run() {
	select {
	case atOnce := <-m.leaving:
		if !atOnce && !m.cfg.Life.Sleep(m.cfg.Life.Context(), leaveDelay) {
			return
		}
	case <-m.cfg.Life.Done():
		return
	}
	m.cfg.Logger.Warn("server error", zap.Error(errRemoved))
	m.cfg.Logger.Warn("data-dir used by this member must be removed")
	close(m.removed)
}
