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
		s.CaughtUp(converted)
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

// TestConvertedMemberIgnoresOldClaims replays a claim on a member that ran etcd when the claim was made. The cluster
// may have forgotten that ID and chosen another one.
func TestConvertedMemberIgnoresOldClaims(t *testing.T) {
	var s GenerationStore
	if err := s.Restore(&checkpoint.Checkpoint{Applied: 100}); err != nil {
		t.Fatal(err)
	}
	scanClaim(t, &s, 200, 1, 199)
	if got := s.Lineage().ID; got != 0 {
		t.Errorf("generation before the member has caught up = %s, want none", got)
	}
}

// TestConfChangeOutdatesReports checks that neither a claim nor a peer's ID counts if the members have changed since.
func TestConfChangeOutdatesReports(t *testing.T) {
	var s GenerationStore
	s.Join(base.Lineage{})
	s.CaughtUp(100)
	s.Scan(&pb.Entry{Index: proto.Uint64(101), Type: pb.EntryConfChange.Enum()})
	s.Learn(base.Lineage{Generation: base.Generation{ID: 1}}, 100)
	scanClaim(t, &s, 102, 2, 100)
	scanClaim(t, &s, 103, 3, 102)
	if got := s.Lineage().ID; got != 3 {
		t.Errorf("generation = %s, want the ID 3 that was claimed after the change", got)
	}
}

// TestMissedForkConverges lets a member that has missed a fork propose another one.
func TestMissedForkConverges(t *testing.T) {
	fork := func(s *GenerationStore, id base.GenerationID) {
		body, err := Claim{Generation: base.Generation{ID: id, Reason: base.ReasonFork}, Replaces: 1}.AppendTo(nil)
		if err != nil {
			t.Fatal(err)
		}
		s.apply(base.Index(10*id), body)
	}
	var current, missed GenerationStore
	scanClaim(t, &current, 5, 1, 0)
	scanClaim(t, &missed, 5, 1, 0)
	fork(&current, 2)
	fork(&missed, 3)
	if a, b := current.Lineage(), missed.Lineage(); a.Unrelated(b) || b.Unrelated(a) {
		t.Errorf("lineages %+v and %+v are unrelated, want the members to stay connected", a, b)
	}
	fork(&current, 3)
	fork(&current, 2) // applied again after the scan at startup
	if got := current.Lineage().ID; got != 3 {
		t.Errorf("generation after both forks = %s, want 3", got)
	}
}
