package leasesvc

import (
	"context"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/lease"
)

// Config is the configuration of a Manager.
type Config struct {
	Machine         *state.Machine // holds the leases and the permissions to read and write them
	ElectionTimeout time.Duration
	RequestTimeout  time.Duration // timeout for each call
	// Checkpoints is the feature gate LeaseCheckpoint. IsKeelson reports whether a member is known
	// to run Keelson; it is only called if Checkpoints is set, and must not block.
	Checkpoints bool
	IsKeelson   func(base.MemberID) bool

	// Ready is closed when the member has caught up with the log after its startup.
	Ready <-chan struct{}

	Leader  Leader
	Callers *caller.Resolver
	Peers   Peers
	Member  Member
	// NextID returns a number that was not used before in the cluster.
	NextID func() uint64
	// Revision returns the current revision of the key space. Header returns the response header for a given revision.
	Revision func() int64
	Header   func(revision int64) *pb.ResponseHeader

	Clock   clock.Clock
	Life    *lifecycle.Group
	Logger  *zap.Logger
	Metrics Metrics
	// Guard recovers panics that occur while a response from the leader is read. May be nil.
	Guard *lifecycle.Guard
}

// Leader is the subset of leader.Tracker that this package uses. The methods are documented there.
type Leader interface {
	Term() base.Term
	Changed() <-chan struct{}
	Confirm(ctx context.Context) error
	Confirmed(term base.Term) bool
	CatchUp(ctx context.Context) error
	Verify(ctx context.Context) error
	Verified() bool
	Ask(ctx context.Context, pause time.Duration, ask func(ctx context.Context, url string) (final bool, err error)) error
}

// Peers are the connections to the other members. An *errs.Error is the member's response; any other error
// means that it did not respond.
type Peers interface {
	RenewLease(ctx context.Context, url string, id base.LeaseID) (ttl int64, err error)
	RenewLeases(ctx context.Context, url string, ids []base.LeaseID) (ttls []int64, err error)
	LeaseTimeToLive(ctx context.Context, url string, id base.LeaseID, keys bool) (peerapi.LeaseTTLReply, error)
}

// Member is the interface through which this package uses the member that it belongs to.
type Member interface {
	// Propose puts a request into the log and waits until it is applied.
	Propose(ctx context.Context, kind wire.Kind, m proto.Message) (*state.Result, error)
	// ProposeAsLeader is like Propose, but proposes only while this member is the leader in the given term.
	ProposeAsLeader(ctx context.Context, term base.Term, kind wire.Kind, m proto.Message) (*state.Result, error)
}

// Metrics count what happens to leases. They are called from many goroutines.
type Metrics interface {
	LeaseGranted(ttl int64) // seconds
	LeaseRevoked()
	LeaseRenewed()
	LeaseExpired()
}

// Manager serves the leases of a member. All methods may be called from any goroutine,
// except for those that say otherwise.
type Manager struct {
	cfg    Config
	lessor *lease.Lessor
	// checkpointing is a semaphore that is held while lease checkpoints are being proposed.
	checkpointing chan struct{}
	// started is the last term in which this member started the lessor. Only the goroutine that
	// applies entries changes it.
	started    atomic.Uint64
	forwarding forwarding
}

// New returns a Manager. It starts no goroutines.
func New(cfg Config) *Manager {
	return &Manager{
		cfg:           cfg,
		lessor:        lease.NewLessor(cfg.Clock, cfg.Checkpoints),
		checkpointing: make(chan struct{}, 1),
		forwarding:    forwarding{newest: make(map[string]*batch)},
	}
}

// StateChanged follows elections. It is called with the raft lock held and does not block.
func (m *Manager) StateChanged(st replica.State) {
	if !st.IsLeader {
		m.lessor.Demote()
	}
}

// FirstOfTerm is called when a new leader's empty entry is applied. All entries of earlier terms have been
// applied by then, so the lessor can start. It reports whether this member has just become the leader of that
// term. Raft also replaces a rejected configuration change with an empty entry, which looks the same but must
// not restart the lessor.
func (m *Manager) FirstOfTerm(term base.Term) bool {
	if uint64(term) <= m.started.Load() || m.cfg.Leader.Term() != term {
		return false
	}
	if m.usesCheckpoints() {
		m.lessor.Resume(m.cfg.Machine.Leases.All(), m.cfg.ElectionTimeout)
	} else {
		m.lessor.Promote(m.cfg.Machine.Leases.All(), m.cfg.ElectionTimeout)
	}
	m.started.Store(uint64(term))
	if m.cfg.Leader.Term() != term {
		m.lessor.Demote() // StateChanged came before Promote
	}
	return true
}

// lessorTerm returns the term in which this member leads, or 0 if it does not lead or has not started
// the lessor in that term yet.
func (m *Manager) lessorTerm() base.Term {
	term := m.cfg.Leader.Term()
	if uint64(term) != m.started.Load() {
		return 0
	}
	return term
}

// Applied is called when an entry that granted, revoked or checkpointed leases is applied.
func (m *Manager) Applied(res *state.Result) {
	switch {
	case res.Granted.ID != 0:
		m.lessor.Granted(res.Granted)
		m.cfg.Metrics.LeaseGranted(res.Granted.TTL)
	case res.Revoked != 0:
		m.lessor.Revoked(res.Revoked)
		m.cfg.Metrics.LeaseRevoked()
	}
	for _, c := range res.Checkpoints {
		m.lessor.Checkpointed(c.ID, c.Remaining)
	}
}
