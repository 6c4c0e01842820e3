package generation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/membershippb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
)

// A member that does not know its generation asks the other members. The pause between two rounds doubles from
// minPause to maxPause. Hashing reads every record, so a pause also lasts hashPauses times as long as that took.
const (
	minPause   = 100 * time.Millisecond
	maxPause   = 2 * time.Second
	hashPauses = 10
)

// A wait for the first ID is logged once it has lasted for warnDelay, which is longer than an ordinary restart of
// another member, and again after every warnReminder.
const (
	warnDelay    = time.Minute
	warnReminder = 10 * time.Minute
)

// Config is the configuration of a Manager.
type Config struct {
	ID        base.MemberID
	ClusterID base.ClusterID
	// Origin describes how the raft log began.
	Origin base.Origin
	// NewID returns a random ID other than 0. It is called from many goroutines.
	NewID           func() base.GenerationID
	ElectionTimeout time.Duration

	Machine *state.Machine
	Member  Member
	Peers   Peers
	Ready   <-chan struct{} // closed when the member has caught up after startup
	// Attributes returns the request that publishes this member's name and client URLs. Claims travel with it.
	Attributes func() *membershippb.ClusterMemberAttrSetRequest
	// Propose puts such a request, already encoded, into the log and waits until it is applied.
	Propose func(ctx context.Context, body []byte) error
	// Checkpoint makes the applied state durable.
	Checkpoint func(context.Context) error
	// SameKeys behaves like hashcheck.Checker.SameKeys.
	SameKeys func(ctx context.Context, with []membership.Member, rev int64) map[base.MemberID]bool
	// Publish is called with the result of each comparison of the members' keys.
	Publish func(Verdict)
	Clock   clock.Clock
	Life    *lifecycle.Group
	Logger  *zap.Logger
}

// Member is the interface through which a Manager uses the member that it belongs to.
type Member interface {
	// Applied returns the last applied index.
	Applied() base.Index
	// Linearize waits until everything that is committed now is applied here.
	Linearize(ctx context.Context) error
	// OnApply runs f on the apply goroutine, between batches, and returns when it has run.
	OnApply(ctx context.Context, f func()) error
}

// Peers are the connections to the other members.
type Peers interface {
	// ActiveSince reports whether raft is connected to a member, and since when.
	ActiveSince(base.MemberID) (time.Time, bool)
	// Generation asks the member at url for its generation.
	Generation(ctx context.Context, url string) (peerapi.GenerationReply, error)
}

// Manager knows the cluster's generation and proposes new ones. Applied and Install belong to the apply goroutine;
// the other methods may be called from any goroutine.
type Manager struct {
	cfg    Config
	logged base.GenerationID // the generation that was last logged

	disputed chan struct{} // see Disputed
	verdict  atomic.Pointer[Verdict]
	obstacle atomic.Pointer[error] // see Obstacle

	// These fields belong to Run.
	findings map[base.MemberID]finding
	hashing  time.Duration // the time spent on hashing since the last pause
}

// New returns a Manager, and logs the generation if it is known. It starts no goroutines.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg, disputed: make(chan struct{}, 1)}
	m.verdict.Store(&Verdict{})
	m.Applied()
	return m
}

// Current returns the generation of the cluster, whose ID is 0 while it is unknown. In a cluster that was
// bootstrapped or restored by Keelson, it is known before Config.Ready is closed. Current does not block.
func (m *Manager) Current() base.Generation { return m.cfg.Machine.Generation.Lineage().Generation }

// Obstacle returns why the last attempt to settle an unknown generation failed, or nil if none has failed. It names the
// members that this member waits for. The result is meaningless once the generation is known. Obstacle does not block.
func (m *Manager) Obstacle() error {
	if err := m.obstacle.Load(); err != nil {
		return *err
	}
	return nil
}

// Report returns this member's response to a peer that asks for its generation.
func (m *Manager) Report() peerapi.GenerationReply {
	applied := m.cfg.Member.Applied() // read first, so that the lineage and the revision are at least as new
	reply := peerapi.GenerationReply{
		Lineage: m.cfg.Machine.Generation.Lineage(), Cluster: m.cfg.ClusterID, Applied: applied, Revision: m.revision(),
	}
	if v := m.verdict.Load(); v.confirmed {
		reply.Outvotes = v.Different
	}
	return reply
}

// revision returns the revision that clients can read.
func (m *Manager) revision() int64 {
	v := m.cfg.Machine.KV.View()
	defer v.Release()
	return v.Revision()
}

// Disputed makes Run compare this member's keys with the other members' even if the generation is known. Call it when
// another member has found a difference, because that does not show which of the two is wrong. It does not block.
func (m *Manager) Disputed() { lifecycle.Signal(m.disputed) }

// Fork gives the cluster a new generation whose parent is the generation from. Call it when the
// cluster's history turns out to differ from an earlier history with the same ID. It returns once this member
// has left that generation, and changes nothing if the cluster has already left it.
func (m *Manager) Fork(ctx context.Context, from base.GenerationID, branchRevision int64) error {
	if from == 0 || m.Current().ID == 0 {
		return fmt.Errorf("cannot fork generation %s, because the generation is not known yet", from)
	}
	if m.Current().ID != from {
		return nil
	}
	g := m.newGeneration(base.Origin{Reason: base.ReasonFork, Parent: from, BranchRevision: branchRevision})
	return m.proposeClaim(ctx, state.Claim{Generation: g, Replaces: from})
}

func (m *Manager) newGeneration(o base.Origin) base.Generation {
	return base.Generation{
		ID: m.cfg.NewID(), Began: m.cfg.Clock.Now().UTC(),
		Reason: o.Reason, Parent: o.Parent, BranchRevision: o.BranchRevision,
	}
}

// proposeClaim publishes this member's attributes again, together with a claim.
func (m *Manager) proposeClaim(ctx context.Context, c state.Claim) error {
	return m.proposeWithClaim(ctx, m.cfg.Attributes(), &c)
}

// ProposeAttributes proposes this member's attributes at startup. A founding member of a cluster adds a claim,
// so the generation is settled before any member serves clients.
func (m *Manager) ProposeAttributes(ctx context.Context, req *membershippb.ClusterMemberAttrSetRequest) error {
	if m.cfg.Origin.Reason == "" || m.Current().ID != 0 || !m.cfg.Machine.Generation.Complete() {
		return m.proposeWithClaim(ctx, req, nil)
	}
	return m.proposeWithClaim(ctx, req, &state.Claim{Generation: m.newGeneration(m.cfg.Origin)})
}

// proposeWithClaim proposes a request, with a claim if c is not nil, and waits until it is applied.
func (m *Manager) proposeWithClaim(
	ctx context.Context,
	req *membershippb.ClusterMemberAttrSetRequest,
	c *state.Claim,
) error {
	body, err := proto.Marshal(req)
	if err == nil && c != nil {
		body, err = c.AppendTo(body)
	}
	if err != nil {
		return err
	}
	return m.cfg.Propose(ctx, body)
}

// Applied logs the generation if it has changed. Call it after an entry that may carry a claim.
func (m *Manager) Applied() {
	g := m.Current()
	if g.ID == m.logged {
		return
	}
	m.logged = g.ID
	fields := []zap.Field{zap.Stringer("generation", g.ID), zap.String("reason", string(g.Reason))}
	if g.Parent != 0 {
		fields = append(fields, zap.Stringer("parent", g.Parent), zap.Int64("branch-revision", g.BranchRevision))
	}
	m.cfg.Logger.Info("this member belongs to a generation", fields...)
}

// Install adopts the generation of a received snapshot. It then stores the result in the snapshot's
// checkpoint, because a snapshot from etcd has no generation and this member must not forget its own.
func (m *Manager) Install(ck *checkpoint.Checkpoint) error {
	store := &m.cfg.Machine.Generation
	if err := store.Restore(ck); err != nil {
		return err
	}
	section, err := store.Section()
	if err != nil {
		return err
	}
	isGeneration := func(s checkpoint.Section) bool { return s.Name == state.SectionGeneration }
	ck.Sections = append(slices.DeleteFunc(ck.Sections, isGeneration), section)
	m.Applied()
	return nil
}

// Run settles the generation of a member whose state came from etcd, and compares the members' keys for as long as
// they are disputed. It waits until the member is ready, because only then has the member caught up with the raft log.
// It returns when the member stops.
func (m *Manager) Run() {
	select {
	case <-m.cfg.Ready:
	case <-m.cfg.Life.Done():
		return
	}
	ctx := m.cfg.Life.Context()
	warnAt := m.cfg.Clock.Now().Add(warnDelay)
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		if m.Current().ID != 0 && !m.differs() {
			select {
			case <-m.disputed:
			case <-m.cfg.Life.Done():
				return
			}
		}
		m.hashing = 0
		if err := m.settle(ctx); err != nil && ctx.Err() == nil {
			m.obstacle.Store(&err)
			m.cfg.Logger.Debug("the generation is not settled yet", zap.Error(err))
			if now := m.cfg.Clock.Now(); m.Current().ID == 0 && !now.Before(warnAt) {
				m.cfg.Logger.Warn("automatic backups and self-repair are waiting for a generation ID", zap.Error(err))
				warnAt = now.Add(warnReminder)
			}
		}
		if !m.cfg.Life.Sleep(ctx, max(pause, hashPauses*m.hashing)) {
			return
		}
	}
}

// settle compares this member's keys with the other members'. If the generation is unknown, settle then learns it
// from a member with the same keys, or proposes one if no member has any.
func (m *Manager) settle(ctx context.Context) error {
	store := &m.cfg.Machine.Generation
	changed := false
	if err := m.cfg.Member.OnApply(ctx, func() { changed = store.CaughtUp(m.cfg.Member.Applied()) }); err != nil {
		return err
	}
	if changed {
		// After a restart, this member must reach the same verdict on every claim that it replays.
		if err := m.cfg.Checkpoint(ctx); err != nil {
			return err
		}
	}
	s, err := m.survey(ctx)
	if err != nil {
		return err
	}
	hasID := slices.ContainsFunc(s.peers, func(p peer) bool { return p.reply.Lineage.ID != 0 })
	if s.missing != nil && !hasID && m.Current().ID == 0 && !m.differs() {
		return s.missing // hashing could not lead to an ID
	}
	same, err := m.compare(ctx, s)
	if err != nil || m.Current().ID != 0 {
		return err
	}
	// Every Keelson member will accept a claim, so all of them must have this member's keys.
	waiting := s.missing
	for _, p := range s.peers {
		switch {
		case p.reply.Unsupported:
		case !same[p.ID]:
			waiting = also(waiting, fmt.Errorf("%s is not known to have the same keys", m.describe(p.Member)))
		case p.reply.Lineage.ID != 0:
			return m.learn(ctx, p.reply.Lineage, s.index)
		}
	}
	if waiting != nil {
		return waiting
	}
	g := m.newGeneration(base.Origin{Reason: base.ReasonMigration})
	return m.proposeClaim(ctx, state.Claim{Generation: g, After: s.index})
}

// learn adopts the generation that another member had at or after an index. No raft entry records that, so it takes
// a checkpoint.
func (m *Manager) learn(ctx context.Context, l base.Lineage, at base.Index) error {
	err := m.cfg.Member.OnApply(ctx, func() {
		m.cfg.Machine.Generation.Learn(l, at)
		m.Applied()
	})
	if err != nil {
		return err
	}
	return m.cfg.Checkpoint(ctx)
}

// A survey holds what the other members reported once they had applied an index.
type survey struct {
	index    base.Index
	revision int64 // this member's revision at the index
	// peers are the members that have applied the index, and the etcd members.
	peers []peer
	// missing says why members are not among the peers. Such a member may have an ID, even if it is a learner.
	missing error
}

// A peer is another member and its response.
type peer struct {
	membership.Member
	reply peerapi.GenerationReply
}

// survey asks all other members for their generation.
func (m *Manager) survey(ctx context.Context) (survey, error) {
	var s survey
	err := m.cfg.Member.OnApply(ctx, func() { s.index, s.revision = m.cfg.Member.Applied(), m.cfg.Machine.KV.Revision() })
	if err != nil {
		return survey{}, err
	}
	isBehind := func(r peerapi.GenerationReply) bool { return !r.Unsupported && r.Applied < s.index }
	for _, other := range m.cfg.Machine.Members.All() {
		if other.ID == m.cfg.ID {
			continue
		}
		reply, err := m.askMember(ctx, other)
		if err == nil && isBehind(reply) { // in a busy cluster, followers are always slightly behind
			m.cfg.Life.Sleep(ctx, minPause)
			reply, err = m.askMember(ctx, other)
		}
		switch {
		case err != nil:
			s.missing = also(s.missing, fmt.Errorf("%s does not respond (%w), so start it, or if it is gone for good, "+
				"run `etcdctl member remove %s`", m.describe(other), err, other.ID))
		case isBehind(reply):
			s.missing = also(s.missing, fmt.Errorf("%s has not applied entry %d yet", m.describe(other), s.index))
		default:
			s.peers = append(s.peers, peer{other, reply})
		}
	}
	return s, nil
}

// also adds a reason to the earlier ones, which may be nil. Unlike errors.Join, it keeps them on one line.
func also(earlier, reason error) error {
	if earlier == nil {
		return reason
	}
	return fmt.Errorf("%w; %w", earlier, reason)
}

// describe names a member in a message. It points out learners, because a cluster works without them, so a dead one
// is easily overlooked.
func (m *Manager) describe(other membership.Member) string {
	if other.IsLearner {
		return "learner " + m.cfg.Machine.Members.Describe(other.ID)
	}
	return "member " + m.cfg.Machine.Members.Describe(other.ID)
}

// askMember asks a member for its generation, trying its URLs in order.
func (m *Manager) askMember(ctx context.Context, other membership.Member) (peerapi.GenerationReply, error) {
	failure := errors.New("it is not connected as a member of this cluster")
	for _, url := range other.PeerURLs {
		asking, cancel := m.cfg.Life.WithTimeout(ctx, m.cfg.ElectionTimeout+time.Second)
		reply, err := m.cfg.Peers.Generation(asking, url)
		cancel()
		if err != nil {
			failure = err
			continue
		}
		// A member that raft cannot reach may have been restored from other data under the same cluster ID.
		_, connected := m.cfg.Peers.ActiveSince(other.ID)
		if reply.Unsupported || reply.Cluster == m.cfg.ClusterID && connected {
			return reply, nil
		}
	}
	return peerapi.GenerationReply{}, failure
}
