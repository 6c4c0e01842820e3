package app

import (
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"slices"
	"sync"

	"keelson/internal/base"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/state"
)

// newGenerationIDs returns a function that returns random generation IDs and may be called from any goroutine.
// It reads its seed at once, so that it cannot fail later.
func newGenerationIDs(random io.Reader) (func() base.GenerationID, error) {
	if random == nil {
		random = rand.Reader
	}
	var seed [32]byte
	if _, err := io.ReadFull(random, seed[:]); err != nil {
		return nil, fmt.Errorf("read random bytes: %w", err)
	}
	source := mathrand.NewChaCha8(seed)
	var mu sync.Mutex
	return func() base.GenerationID {
		mu.Lock()
		defer mu.Unlock()
		return base.GenerationID(max(source.Uint64(), 1))
	}, nil
}

// scanGeneration applies the claims in the committed entries that await replay. The member then knows its
// generation before it talks to any other member.
func (r *recovered) scanGeneration() {
	for _, e := range r.replay.Entries {
		if e.GetIndex() > r.replay.HardState.GetCommit() {
			return
		}
		r.machine.Generation.Scan(e)
	}
}

// claimForced starts a new generation if a forced log removes members, because those members may continue the
// old history. The claim is part of the first removal, so a crash cannot separate the two.
func (rc *recoverer) claimForced(r *recovered, forced bootstrap.ForcedLog) error {
	if len(forced.Others) == 0 {
		return nil
	}
	all := slices.Concat(forced.Kept, forced.Appended)
	first := len(all) - len(forced.Others) // the removals come last
	for _, e := range all[:first] {
		r.machine.Generation.Scan(e)
	}
	parent := r.machine.Generation.Lineage().ID
	claim := state.Claim{
		Generation: base.Generation{
			ID: rc.newGenerationID(), Began: rc.clock.Now().UTC(), Reason: base.ReasonForceNewCluster, Parent: parent,
		},
		Replaces: parent,
		After:    base.Index(all[first].GetIndex()),
	}
	data, err := claim.AppendTo(all[first].GetData())
	if err != nil {
		return err
	}
	all[first].Data = data
	r.machine.Generation.Scan(all[first])
	return nil
}
