package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/membershippb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/server/checkpointer"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
)

// A member that does not know its generation asks the other members. The pause between two rounds doubles from
// minGenerationPause to maxGenerationPause.
const (
	minGenerationPause = 100 * time.Millisecond
	maxGenerationPause = 2 * time.Second
)

// Generation returns the generation of the cluster, whose ID is 0 while it is unknown. In a cluster that was
// bootstrapped or restored by Keelson, it is known before Ready is closed. Generation does not block.
func (s *Server) Generation() base.Generation { return s.cfg.Machine.Generation.Lineage().Generation }

// GenerationReport returns this member's response to a peer that asks for its generation.
func (s *Server) GenerationReport() peerapi.GenerationReply {
	applied := s.Applied() // read first, so that the lineage is at least as new
	lineage := s.cfg.Machine.Generation.Lineage()
	return peerapi.GenerationReply{Lineage: lineage, Cluster: s.cfg.ClusterID, Applied: applied}
}

// ForkGeneration gives the cluster a new generation whose parent is the generation from. Call it when the
// cluster's history turns out to differ from an earlier history with the same ID. It returns once this member
// has left that generation, and changes nothing if the cluster has already left it.
func (s *Server) ForkGeneration(ctx context.Context, from base.GenerationID, branchRevision int64) error {
	if from == 0 || s.Generation().ID == 0 {
		return fmt.Errorf("cannot fork generation %s, because the generation is not known yet", from)
	}
	if s.Generation().ID != from {
		return nil
	}
	g := s.newGeneration(base.Origin{Reason: base.ReasonFork, Parent: from, BranchRevision: branchRevision})
	return s.proposeClaim(ctx, state.Claim{Generation: g, Replaces: from})
}

func (s *Server) newGeneration(o base.Origin) base.Generation {
	return base.Generation{
		ID: s.cfg.NewGenerationID(), Began: s.cfg.Clock.Now().UTC(),
		Reason: o.Reason, Parent: o.Parent, BranchRevision: o.BranchRevision,
	}
}

// proposeClaim publishes this member's attributes again, together with a claim.
func (s *Server) proposeClaim(ctx context.Context, c state.Claim) error {
	return s.proposeWithClaim(ctx, s.Cluster.Attributes(), &c)
}

// ProposeAttributes proposes this member's attributes at startup. A founding member of a cluster adds a claim,
// so the generation is settled before any member serves clients.
func (s *Server) ProposeAttributes(ctx context.Context, req *membershippb.ClusterMemberAttrSetRequest) error {
	if s.cfg.Origin.Reason == "" || s.Generation().ID != 0 || !s.cfg.Machine.Generation.Complete() {
		return s.proposeWithClaim(ctx, req, nil)
	}
	return s.proposeWithClaim(ctx, req, &state.Claim{Generation: s.newGeneration(s.cfg.Origin)})
}

// proposeWithClaim proposes a request, with a claim if c is not nil, and waits until it is applied.
func (s *Server) proposeWithClaim(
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
	out, err := s.propose(ctx, 0, wire.KindClusterMemberAttrSet, body)
	out.drop()
	return err
}

// logGeneration logs the generation if it has changed. It runs on the apply goroutine.
func (s *Server) logGeneration() {
	g := s.Generation()
	if g.ID == s.loggedGeneration {
		return
	}
	s.loggedGeneration = g.ID
	fields := []zap.Field{zap.Stringer("generation", g.ID), zap.String("reason", string(g.Reason))}
	if g.Parent != 0 {
		fields = append(fields, zap.Stringer("parent", g.Parent), zap.Int64("branch-revision", g.BranchRevision))
	}
	s.log.Info("this member belongs to a generation", fields...)
}

// keepGeneration adopts the generation of a received snapshot. It then stores the result in the snapshot's
// checkpoint, because a snapshot from etcd has no generation and this member must not forget its own.
func (s *Server) keepGeneration(ck *checkpoint.Checkpoint) error {
	store := &s.cfg.Machine.Generation
	if err := store.Restore(ck); err != nil {
		return err
	}
	section, err := store.Section()
	if err != nil {
		return err
	}
	isGeneration := func(s checkpoint.Section) bool { return s.Name == state.SectionGeneration }
	ck.Sections = append(slices.DeleteFunc(ck.Sections, isGeneration), section)
	s.logGeneration()
	return nil
}

// findGeneration runs until the generation is known. It has work to do only on a member whose state came from
// etcd. It waits until the member is ready, because only then are its peers known to share its history.
func (s *Server) findGeneration() {
	select {
	case <-s.ready:
	case <-s.life.Done():
		return
	}
	ctx := s.life.Context()
	for pause := minGenerationPause; s.Generation().ID == 0; pause = min(2*pause, maxGenerationPause) {
		if err := s.askForGeneration(ctx); err != nil {
			s.log.Debug("the generation is still unknown", zap.Error(err))
		}
		if !s.life.Sleep(ctx, pause) {
			return
		}
	}
}

// askForGeneration learns the generation from another member, or proposes one if no voter has any.
func (s *Server) askForGeneration(ctx context.Context) error {
	store := &s.cfg.Machine.Generation
	changed := false
	if err := s.OnApply(ctx, func() { changed = store.CaughtUp(s.Applied()) }); err != nil {
		return err
	}
	if changed {
		// After a restart, this member must reach the same verdict on every claim that it replays.
		if err := s.checkpoints.Take(ctx, checkpointer.Keep); err != nil {
			return err
		}
	}
	after := s.Applied()
	var waiting error
	for _, m := range s.cfg.Machine.Members.All() {
		if m.ID == s.cfg.MemberID {
			continue
		}
		reply, err := s.generationOf(ctx, m)
		switch {
		case reply.Lineage.ID != 0:
			return s.learnGeneration(ctx, reply.Lineage)
		case m.IsLearner:
		case err != nil:
			waiting = err
		case !reply.Unsupported && reply.Applied < after:
			waiting = fmt.Errorf("member %s has not applied entry %d yet", m.ID, after)
		}
	}
	if waiting != nil || s.Generation().ID != 0 {
		return waiting
	}
	g := s.newGeneration(base.Origin{Reason: base.ReasonMigration})
	return s.proposeClaim(ctx, state.Claim{Generation: g, After: after})
}

// learnGeneration adopts the generation of another member. No raft entry records that, so it takes a checkpoint.
func (s *Server) learnGeneration(ctx context.Context, l base.Lineage) error {
	err := s.OnApply(ctx, func() {
		s.cfg.Machine.Generation.Learn(l)
		s.logGeneration()
	})
	if err != nil {
		return err
	}
	return s.checkpoints.Take(ctx, checkpointer.Keep)
}

// generationOf asks a member for its generation, trying its URLs in order.
func (s *Server) generationOf(ctx context.Context, m membership.Member) (peerapi.GenerationReply, error) {
	failure := fmt.Errorf("member %s does not respond as a member of this cluster", m.ID)
	for _, url := range m.PeerURLs {
		asking, cancel := s.life.WithTimeout(ctx, s.cfg.ElectionTimeout+time.Second)
		reply, err := s.peers.Generation(asking, url)
		cancel()
		if err != nil {
			failure = err
			continue
		}
		// A member that raft cannot reach may have been restored from other data under the same cluster ID.
		_, connected := s.peers.ActiveSince(m.ID)
		if reply.Unsupported || reply.Cluster == s.cfg.ClusterID && connected {
			return reply, nil
		}
	}
	return peerapi.GenerationReply{}, failure
}
