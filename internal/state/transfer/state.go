package transfer

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// State is the state of a member at one applied index.
type State struct {
	// Checkpoint holds the state without the values. Its Log field is ignored.
	Checkpoint checkpoint.Checkpoint
	// Records works like mvcc.View.Records on a view taken at the same moment as Checkpoint. It yields every
	// record that the last accepted compaction retains, in revision order, until yield returns false. The
	// bytes must be valid until yield returns.
	Records func(yield func(revlog.Record) bool) error
}

// sent returns the checkpoint for the receiver. Only records that the last compaction retains are
// sent, so from the receiver's point of view that compaction has finished.
func (s *State) sent() *checkpoint.Checkpoint {
	ck := s.Checkpoint
	ck.Log = nil
	ck.ScheduledCompact = max(ck.ScheduledCompact, ck.CompactRev)
	ck.CompactRev = ck.ScheduledCompact
	return &ck
}

// maxRevision is low enough that later revisions cannot overflow. No real store reaches it.
const maxRevision = 1 << 62

// checkPosition rejects numbers that no store can have.
func checkPosition(ck *checkpoint.Checkpoint) error {
	if ck.Revision < 1 || ck.Revision > maxRevision || ck.CompactRev < mvcc.NeverCompacted ||
		ck.CompactRev > ck.Revision || ck.ScheduledCompact > ck.Revision {
		return fmt.Errorf("impossible position: revision %d, compacted at %d, compaction at %d requested",
			ck.Revision, ck.CompactRev, ck.ScheduledCompact)
	}
	return nil
}

// checkMessage compares a checkpoint with its message.
func checkMessage(ck *checkpoint.Checkpoint, m *pb.Message) error {
	meta := m.GetSnapshot().GetMetadata()
	if uint64(ck.Applied) != meta.GetIndex() || uint64(ck.AppliedTerm) != meta.GetTerm() {
		return fmt.Errorf("the snapshot is at index %d, term %d, but its message says index %d, term %d",
			ck.Applied, ck.AppliedTerm, meta.GetIndex(), meta.GetTerm())
	}
	var conf pb.ConfState
	if err := proto.Unmarshal(ck.ConfState, &conf); err != nil {
		return fmt.Errorf("configuration: %w", err)
	}
	if !sameConf(&conf, meta.GetConfState()) {
		return fmt.Errorf(
			"the snapshot has the configuration {%s}, but its message has {%s}",
			confText(&conf),
			confText(meta.GetConfState()),
		)
	}
	return nil
}
