package state

import (
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/storage/checkpoint"
)

// scanClaim gives the store an entry that claims an ID.
func scanClaim(t *testing.T, s *GenerationStore, index uint64, id base.GenerationID, after base.Index) {
	t.Helper()
	body, err := Claim{Generation: base.Generation{ID: id}, After: after}.AppendTo(nil)
	if err != nil {
		t.Fatal(err)
	}
	data := wire.AppendRaftRequest(nil, wire.RequestHeader{ID: 1}, wire.KindClusterMemberAttrSet, body)
	s.Scan(&pb.Entry{Index: proto.Uint64(index), Data: data})
}

// TestClaimsNeverSplitMembers replays one log on members whose state came from etcd at different indexes. The
// log has two claims that race with each other, and each member must end with the first ID or with none.
func TestClaimsNeverSplitMembers(t *testing.T) {
	for converted, want := range map[base.Index]base.GenerationID{0: 1, 190: 1, 192: 0, 195: 0, 200: 0} {
		var s GenerationStore
		if err := s.Restore(&checkpoint.Checkpoint{Applied: converted}); err != nil {
			t.Fatal(err)
		}
		if converted < 200 {
			scanClaim(t, &s, 200, 1, 190)
		}
		scanClaim(t, &s, 201, 2, 195)
		if got := s.Lineage().ID; got != want {
			t.Errorf("member converted at index %d has generation %s, want %s", converted, got, want)
		}
	}
}

func TestJoiningMemberIgnoresOldClaims(t *testing.T) {
	var s GenerationStore
	s.Join(base.Lineage{})
	scanClaim(t, &s, 5, 1, 0)
	scanClaim(t, &s, 50, 2, 49)
	s.CaughtUp(100)
	scanClaim(t, &s, 101, 3, 100)
	if got := s.Lineage().ID; got != 3 {
		t.Errorf("generation = %s, want the ID 3 that was claimed after the member had caught up", got)
	}
}

func TestSnapshotFromEtcdKeepsTheGeneration(t *testing.T) {
	var s GenerationStore
	scanClaim(t, &s, 5, 7, 0)
	if err := s.Restore(&checkpoint.Checkpoint{Applied: 100}); err != nil {
		t.Fatal(err)
	}
	if got := s.Lineage().ID; got != 7 {
		t.Errorf("generation after a checkpoint without one = %s, want 7", got)
	}
}
