package versionsvc

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/coreos/go-semver/semver"
	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/etcd/api/v3/version"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/leader"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/membership"
)

// Config is the configuration of a Manager.
type Config struct {
	ID        base.MemberID
	ClusterID base.ClusterID
	Server    string // the version of this program, "3.7.1"
	Storage   string // the storage version while no cluster version is decided, "3.7.0"
	// DowngradeCheck is how often the leader checks whether a downgrade is complete; 0 means never.
	DowngradeCheck time.Duration
	RequestTimeout time.Duration // for asking all members for their versions

	Members *membership.Store
	Leader  *leader.Tracker
	Callers *caller.Resolver
	Peers   Peers
	Member  Member
	// Checkpoint takes a checkpoint and returns when it is on disk. RequestCheckpoint asks for a checkpoint to be
	// taken in the background.
	Checkpoint        func(context.Context) error
	RequestCheckpoint func()
	// CompactLog stops offering other members the raft entries below the given index.
	CompactLog func(first base.Index) error
	Metrics    Metrics
	Clock      clock.Clock
	Life       *lifecycle.Group
	Logger     *zap.Logger
}

// Peers are the connections to the other members.
type Peers interface {
	// Version asks the member at a URL for its versions.
	Version(ctx context.Context, url string) (peerapi.Versions, error)
}

// Member is the interface through which this package uses the member that it belongs to.
type Member interface {
	// Linearize waits until everything that is committed now is applied here.
	Linearize(ctx context.Context) error
	// Propose puts a request into the log and waits until it is applied. ProposeAsLeader does the same, but only while
	// this member is the leader in the given term.
	Propose(ctx context.Context, kind wire.Kind, m proto.Message) (*state.Result, error)
	ProposeAsLeader(ctx context.Context, term base.Term, kind wire.Kind, m proto.Message) (*state.Result, error)
	// Header returns a response header for the current revision.
	Header() wire.ResponseHeader
}

// Metrics receives the cluster version. Its method is called from many goroutines.
type Metrics interface {
	// ClusterVersion reports the previous and the new version as "major.minor". The previous version is empty at first.
	ClusterVersion(before, now string)
}

// checkInterval is how often the versions are checked.
const checkInterval = 4 * time.Second

// Manager knows the versions of the cluster and of this member. All methods may be called
// from any goroutine.
type Manager struct {
	cfg     Config
	own     *semver.Version // the version of this binary
	storage atomic.Pointer[string]
	capable atomic.Pointer[capability]
	elected chan struct{} // wakes Run
	changed chan struct{} // wakes RunStorage
}

// New returns a Manager. The membership store in cfg.Members must already be recovered.
func New(cfg Config) *Manager {
	own, err := parse(cfg.Server)
	if err != nil {
		panic(fmt.Sprintf("the version of this program: %v", err))
	}
	m := &Manager{cfg: cfg, own: own, elected: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
	storage := cfg.Storage
	if v := m.cluster(); v != nil && *v != version.V3_0 {
		storage = v.String()
	}
	m.storage.Store(&storage)
	m.Restored()
	return m
}

// All returns the versions of the program, the cluster and the storage. The latter two are
// empty until the cluster version is decided.
func (m *Manager) All() (server, cluster, storage string) {
	cluster = m.cfg.Members.Version()
	if cluster != "" {
		storage = m.Storage()
	}
	return m.cfg.Server, cluster, storage
}

// Storage returns the storage version.
func (m *Manager) Storage() string { return *m.storage.Load() }

// cluster returns the cluster version, or nil if it has not been decided yet.
func (m *Manager) cluster() *semver.Version {
	v, err := parse(m.cfg.Members.Version())
	if err != nil {
		return nil
	}
	return v
}

// Before37 reports whether the cluster may have members of etcd 3.6 or older.
func (m *Manager) Before37() bool {
	v := m.cluster()
	return v == nil || v.LessThan(version.V3_7)
}

// IsCapable reports whether this program can serve requests at the present cluster
// version. Every request calls it, so the result is cached until the version changes.
func (m *Manager) IsCapable() bool {
	now := m.cfg.Members.Version()
	c := m.capable.Load()
	if c == nil || c.cluster != now {
		v := m.cluster()
		c = &capability{now, v == nil || v.Major == m.own.Major && !m.own.LessThan(*v)}
		m.capable.Store(c)
	}
	return c.capable
}

// capability is the cached result of IsCapable for a cluster version.
type capability struct {
	cluster string
	capable bool
}

// Understands reports whether this binary can apply the log of a cluster with the given version. It can if that
// version is not higher than its own, or has not been decided yet.
func (m *Manager) Understands(cluster string) bool {
	v, err := parse(cluster)
	return err != nil || !m.own.LessThan(*v)
}

// Restored reports a cluster version that came from a checkpoint or snapshot rather than from the log.
func (m *Manager) Restored() {
	if v := m.cluster(); v != nil {
		m.cfg.Logger.Info("set cluster version from store", zap.String("cluster-version", short(v)))
		m.cfg.Metrics.ClusterVersion("", short(v))
	}
}

// Elected is called when this member has become the leader: the cluster version may have
// to be decided.
func (m *Manager) Elected() { lifecycle.Signal(m.elected) }

// Changed is called when a cluster version was applied. The before argument is empty for the first version. Changed
// returns an error if the new version is higher than this binary's. The member must then stop, because it may not
// understand the rest of the log.
func (m *Manager) Changed(before, now string) error {
	v, err := parse(now)
	if err != nil {
		return fmt.Errorf("cluster version %w", err)
	}
	if m.own.LessThan(*v) {
		return fmt.Errorf(
			"invalid downgrade; server version %s is lower than determined cluster version %s",
			short(m.own),
			short(v),
		)
	}
	local := []zap.Field{zap.Stringer("cluster-id", m.cfg.ClusterID), zap.Stringer("local-member-id", m.cfg.ID)}
	if before == "" {
		m.cfg.Logger.Info("set initial cluster version", append(local, zap.String("cluster-version", short(v)))...)
	} else {
		m.cfg.Logger.Info(
			"updated cluster version",
			append(local, zap.String("from", version.Cluster(before)), zap.String("to", short(v)))...)
	}
	m.cfg.Logger.Info("enabled capabilities for version", zap.String("cluster-version", short(v)))
	m.cfg.Metrics.ClusterVersion(version.Cluster(before), short(v))
	if was, err := parse(before); err == nil && v.LessThan(*was) {
		m.cfg.RequestCheckpoint() // as etcd does, so that a restart replays no entry of the higher version
	}
	lifecycle.Signal(m.changed)
	return nil
}

// Run decides the cluster version while this member leads.
func (m *Manager) Run() {
	t := m.cfg.Clock.NewTicker(checkInterval)
	defer t.Stop()
	for {
		select {
		case <-m.elected:
		case <-t.C():
		case <-m.cfg.Life.Done():
			return
		}
		if term := m.cfg.Leader.Term(); term != 0 {
			m.update(term)
		}
	}
}

// update decides the cluster version as the leader of a term.
func (m *Manager) update(term base.Term) {
	lowest := m.lowest(m.servers(m.cfg.Life.Context()))
	present := m.cluster()
	next, err := decide(present, lowest, m.target())
	switch {
	case err != nil:
		m.cfg.Logger.Error("failed to monitor cluster version", zap.Error(err))
		return
	case next == nil:
		return
	case present == nil:
		m.cfg.Logger.Info("setting up initial cluster version using v3 API", zap.String("cluster-version", short(next)))
	default:
		m.cfg.Logger.Info(
			"updating cluster version using v3 API",
			zap.String("from", short(present)),
			zap.String("to", short(next)),
		)
	}
	_, err = m.cfg.Member.ProposeAsLeader(
		m.cfg.Life.Context(),
		term,
		wire.KindClusterVersionSet,
		&membershippb.ClusterVersionSetRequest{Ver: next.String()},
	)
	switch {
	case errors.Is(err, errs.ErrStopped):
		return
	case err != nil:
		m.cfg.Logger.Warn("failed to update cluster version", zap.Error(err))
		return
	}
	m.cfg.Logger.Info("cluster version is updated", zap.String("cluster-version", short(next)))
}

// serverVersion is the version of a member's binary, or empty if the member did not respond.
type serverVersion struct {
	id      base.MemberID
	version string
}

// servers concurrently asks all members, including learners, for their server versions.
func (m *Manager) servers(ctx context.Context) []serverVersion {
	ctx, cancel := m.cfg.Life.WithTimeout(ctx, m.cfg.RequestTimeout)
	defer cancel()
	all := m.cfg.Members.All()
	got := make(chan serverVersion, len(all))
	for _, other := range all {
		if other.ID == m.cfg.ID {
			got <- serverVersion{m.cfg.ID, m.cfg.Server}
			continue
		}
		go func() { got <- serverVersion{other.ID, m.ask(ctx, other)} }()
	}
	out := make([]serverVersion, 0, len(all))
	for range all {
		out = append(out, <-got)
	}
	return out
}

func (m *Manager) ask(ctx context.Context, other membership.Member) string {
	for _, url := range other.PeerURLs {
		v, err := m.cfg.Peers.Version(ctx, url)
		if err == nil {
			return v.Server
		}
		m.cfg.Logger.Warn(
			"failed to get version",
			zap.Stringer("remote-member-id", other.ID),
			zap.String("address", url),
			zap.Error(err),
		)
	}
	return ""
}

// lowest returns the lowest version, or nil if any member's version is unknown.
func (m *Manager) lowest(all []serverVersion) (lowest *semver.Version) {
	for _, s := range all {
		if s.version == "" {
			return nil
		}
		v, err := parse(s.version)
		if err != nil {
			m.cfg.Logger.Warn("failed to parse server version of remote member",
				zap.Stringer("remote-member-id", s.id), zap.String("remote-member-version", s.version), zap.Error(err))
			return nil
		}
		if m.own.LessThan(*v) {
			m.cfg.Logger.Warn("leader found higher-versioned member", zap.String("local-member-version", m.cfg.Server),
				zap.Stringer("remote-member-id", s.id), zap.String("remote-member-version", s.version))
		}
		if lowest == nil || v.LessThan(*lowest) {
			lowest = v
		}
	}
	return lowest
}

// RunStorage makes the storage version follow the cluster version.
func (m *Manager) RunStorage() {
	t := m.cfg.Clock.NewTicker(checkInterval)
	defer t.Stop()
	for {
		m.hideLogStart()
		m.updateStorage()
		select {
		case <-m.changed:
		case <-t.C():
		case <-m.cfg.Life.Done():
			return
		}
	}
}

// hideLogStart makes new members start from a snapshot while the cluster runs at the version that a
// downgrade leads to. The raft log may then contain an entry that sets our own version, and an older
// etcd panics when it replays that entry. A member cannot tell after a restart whether there was a
// downgrade, so this depends on the cluster version alone.
func (m *Manager) hideLogStart() {
	v := m.cluster()
	if v == nil || *v != below(m.own) {
		return
	}
	err := m.cfg.CompactLog(2)
	if err != nil && m.cfg.Life.Context().Err() == nil {
		m.cfg.Logger.Warn("failed to compact the start of the raft log; will retry", zap.Error(err))
	}
}

// updateStorage updates the storage version. The data format does not depend on it, but operators and older
// members read it. A checkpoint is taken before the version is lowered, so that a restart replays no entry of
// the higher version.
func (m *Manager) updateStorage() {
	v, was := m.cluster(), m.Storage()
	if v == nil || *v == version.V3_0 || v.String() == was {
		return
	}
	m.cfg.Logger.Info(
		"cluster version differs from storage version.",
		zap.String("cluster-version", v.String()),
		zap.String("storage-version", was),
	)
	if old, err := parse(was); err == nil && v.LessThan(*old) {
		if err := m.cfg.Checkpoint(m.cfg.Life.Context()); err != nil {
			m.cfg.Logger.Warn(
				"failed to update storage version; it is tried again",
				zap.String("cluster-version", v.String()),
				zap.Error(err),
			)
			return
		}
	}
	now := v.String()
	m.storage.Store(&now)
	m.cfg.Logger.Info("updated storage version", zap.String("new-storage-version", now))
	if job := m.cfg.Members.DowngradeJob(); job.Enabled {
		m.cfg.Logger.Info(
			"The server is ready to downgrade",
			zap.String("target-version", job.Target),
			zap.String("server-version", m.cfg.Server),
		)
	}
}
