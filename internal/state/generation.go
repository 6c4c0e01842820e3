package state

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/storage/checkpoint"
)

// SectionGeneration names the checkpoint section that holds the GenerationStore. A checkpoint that was
// converted from etcd's database has no such section.
const SectionGeneration = "generation"

// A Claim proposes a generation. It travels in a field that etcd skips, either in a request that publishes a
// member's attributes or in a configuration change. See docs/internals/adr/0009-generations.md.
type Claim struct {
	base.Generation
	// Replaces is the ID that the cluster must have for the claim to take effect, or 0 for its first ID.
	Replaces base.GenerationID `json:"replaces,omitzero"`
	// After is an index at which the cluster was known to have no ID. It matters only if Replaces is 0.
	After base.Index `json:"after,omitzero"`
}

// claimField is the field number of a Claim. It is far above the numbers that etcd and raft use.
const claimField = 7500

// AppendTo appends the claim to an encoded ClusterMemberAttrSetRequest or ConfChange.
func (c Claim) AppendTo(message []byte) ([]byte, error) {
	b, err := json.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode the claim of generation %s: %w", c.ID, err)
	}
	return protowire.AppendBytes(protowire.AppendTag(message, claimField, protowire.BytesType), b), nil
}

// GenerationStore holds the generation of a member. The zero value is the store of a member that has seen its
// raft log from the beginning and found no claim in it. Lineage and Complete may be called from any goroutine;
// the other methods belong to the apply goroutine.
type GenerationStore struct {
	state atomic.Pointer[generationState]
}

// generationState is the content of a GenerationStore. It is immutable once stored.
type generationState struct {
	Lineage base.Lineage `json:"lineage,omitzero"`
	// Unseen matters while the ID is unknown. The entries up to this index may hold a claim that other members
	// accepted, or a change of the members, so what the members reported before this index is out of date.
	Unseen base.Index `json:"unseen,omitzero"`
}

// allUnseen is the Unseen index of a member that joins or whose state came from etcd. Until such a member has
// caught up, it cannot tell current claims from those of a generation that the cluster has since forgotten.
const allUnseen = base.Index(math.MaxUint64)

func (s *GenerationStore) get() generationState {
	if st := s.state.Load(); st != nil {
		return *st
	}
	return generationState{}
}

// Lineage returns the generation, whose ID is 0 while it is unknown. The caller must not modify the result.
func (s *GenerationStore) Lineage() base.Lineage { return s.get().Lineage }

// Complete reports whether the member has seen every claim that was ever made in its cluster.
func (s *GenerationStore) Complete() bool { return s.get().Unseen == 0 }

// Learn sets the generation to one that another member had at or after the given index. It does nothing if the
// generation is already known, or if that report is out of date.
func (s *GenerationStore) Learn(l base.Lineage, at base.Index) {
	if old := s.get(); old.Lineage.ID == 0 && l.ID != 0 && at >= old.Unseen {
		s.state.Store(&generationState{Lineage: l})
	}
}

// Join prepares the empty store of a member that joins a running cluster. The argument is the lineage that the
// other members have reported, if any.
func (s *GenerationStore) Join(l base.Lineage) {
	s.state.Store(&generationState{Unseen: allUnseen})
	s.Learn(l, allUnseen)
}

// CaughtUp records that the claims after the given index are current. It reports whether the
// store has changed.
func (s *GenerationStore) CaughtUp(applied base.Index) bool {
	if s.get().Unseen != allUnseen {
		return false
	}
	s.state.Store(&generationState{Unseen: applied})
	return true
}

// Scan applies the claim in a committed entry, if there is one. Applying a claim twice has no further effect,
// so a member can scan its log at startup and apply the same entries later.
func (s *GenerationStore) Scan(e *pb.Entry) {
	index := base.Index(e.GetIndex())
	if e.GetType() == pb.EntryConfChange {
		s.applyConf(index, e.GetData())
		return
	}
	req, _ := wire.ParseRaftRequest(e.GetData()) // the kind is 0 after an error
	if req.Kind == wire.KindClusterMemberAttrSet {
		s.apply(index, req.Body)
	}
}

// applyConf applies a configuration change. A claim that was prepared before the change no longer counts, because
// its proposer may not have asked a new member, which may have an ID.
func (s *GenerationStore) applyConf(index base.Index, change []byte) {
	s.apply(index, change)
	if old := s.get(); old.Unseen != 0 {
		s.state.Store(&generationState{Unseen: max(old.Unseen, index)})
	}
}

// apply applies the claim in an encoded message, if there is one. Like etcd, it skips a field that it cannot
// decode.
func (s *GenerationStore) apply(index base.Index, message []byte) {
	var encoded []byte
	err := wire.EachField(message, func(num int, _ uint64, data []byte) {
		if num == claimField {
			encoded = data
		}
	})
	var c Claim
	if err != nil || encoded == nil || json.Unmarshal(encoded, &c) != nil || c.ID == 0 {
		return
	}
	old := s.get()
	next := generationState{Lineage: base.Lineage{Generation: c.Generation}}
	switch {
	case old.Lineage.ID == 0 && (c.Replaces != 0 || c.After < old.Unseen):
		// Other members may accept this claim, so it also casts doubt on the claims that race with it.
		next = generationState{Unseen: max(old.Unseen, index)}
	case c.Reason == base.ReasonFork && old.Lineage.Has(c.Replaces) && !old.Lineage.Has(c.ID):
		// The proposer may have missed a fork, because etcd's snapshots skip entries. It accepts its own claim, so
		// the other members must accept it too.
		forked := slices.Concat([]base.GenerationID{old.Lineage.ID}, old.Lineage.Forked)
		next.Lineage.Forked = forked[:min(len(forked), base.MaxForked)]
	case old.Lineage.ID != c.Replaces:
		return
	}
	s.state.Store(&next)
}

// Section encodes the store for a checkpoint.
func (s *GenerationStore) Section() (checkpoint.Section, error) {
	b, err := json.Marshal(s.get())
	return checkpoint.Section{Name: SectionGeneration, Data: b}, err
}

// Restore loads the store from a checkpoint. A known generation is kept if the checkpoint has none, as in a
// snapshot from an etcd leader, or if the checkpoint precedes a fork that the store already has.
func (s *GenerationStore) Restore(ck *checkpoint.Checkpoint) error {
	next := generationState{Unseen: allUnseen}
	if data, ok := ck.Section(SectionGeneration); ok {
		next = generationState{}
		if err := json.Unmarshal(data, &next); err != nil {
			return fmt.Errorf("checkpoint %d: section %q: %w", ck.Applied, SectionGeneration, err)
		}
	}
	old := s.get()
	if old.Lineage.ID != 0 && (next.Lineage.ID == 0 || slices.Contains(old.Lineage.Forked, next.Lineage.ID)) {
		return nil
	}
	if next.Lineage.ID == 0 {
		next.Unseen = max(next.Unseen, old.Unseen)
	}
	s.state.Store(&next)
	return nil
}
