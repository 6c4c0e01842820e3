package generation

import (
	"context"
	"fmt"
	"slices"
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
// minPause to maxPause.
const (
	minPause = 100 * time.Millisecond
	maxPause = 2 * time.Second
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
	Clock      clock.Clock
	Life       *lifecycle.Group
	Logger     *zap.Logger
}

// Member is the interface through which a Manager uses the member that it belongs to.
type Member interface {
	// Applied returns the last applied index.
	Applied() base.Index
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
}

// New returns a Manager, and logs the generation if it is known. It starts no goroutines.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg}
	m.Applied()
	return m
}

// Current returns the generation of the cluster, whose ID is 0 while it is unknown. In a cluster that was
// bootstrapped or restored by Keelson, it is known before Config.Ready is closed. Current does not block.
func (m *Manager) Current() base.Generation { return m.cfg.Machine.Generation.Lineage().Generation }

// Report returns this member's response to a peer that asks for its generation.
func (m *Manager) Report() peerapi.GenerationReply {
	applied := m.cfg.Member.Applied() // read first, so that the lineage is at least as new
	lineage := m.cfg.Machine.Generation.Lineage()
	return peerapi.GenerationReply{Lineage: lineage, Cluster: m.cfg.ClusterID, Applied: applied}
}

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

// Run runs until the generation is known. It has work to do only on a member whose state came from
// etcd. It waits until the member is ready, because only then are its peers known to share its history.
func (m *Manager) Run() {
	select {
	case <-m.cfg.Ready:
	case <-m.cfg.Life.Done():
		return
	}
	ctx := m.cfg.Life.Context()
	for pause := minPause; m.Current().ID == 0; pause = min(2*pause, maxPause) {
		if err := m.ask(ctx); err != nil {
			m.cfg.Logger.Debug("the generation is still unknown", zap.Error(err))
		}
		if !m.cfg.Life.Sleep(ctx, pause) {
			return
		}
	}
}

// ask learns the generation from another member, or proposes one if no voter has any.
func (m *Manager) ask(ctx context.Context) error {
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
	after := m.cfg.Member.Applied()
	var waiting error
	for _, other := range m.cfg.Machine.Members.All() {
		if other.ID == m.cfg.ID {
			continue
		}
		reply, err := m.askMember(ctx, other)
		switch {
		case reply.Lineage.ID != 0:
			return m.learn(ctx, reply.Lineage)
		case other.IsLearner:
		case err != nil:
			waiting = err
		case !reply.Unsupported && reply.Applied < after:
			waiting = fmt.Errorf("member %s has not applied entry %d yet", other.ID, after)
		}
	}
	if waiting != nil || m.Current().ID != 0 {
		return waiting
	}
	g := m.newGeneration(base.Origin{Reason: base.ReasonMigration})
	return m.proposeClaim(ctx, state.Claim{Generation: g, After: after})
}

// learn adopts the generation of another member. No raft entry records that, so it takes a checkpoint.
func (m *Manager) learn(ctx context.Context, l base.Lineage) error {
	err := m.cfg.Member.OnApply(ctx, func() {
		m.cfg.Machine.Generation.Learn(l)
		m.Applied()
	})
	if err != nil {
		return err
	}
	return m.cfg.Checkpoint(ctx)
}

// askMember asks a member for its generation, trying its URLs in order.
func (m *Manager) askMember(ctx context.Context, other membership.Member) (peerapi.GenerationReply, error) {
	failure := fmt.Errorf("member %s does not respond as a member of this cluster", other.ID)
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
