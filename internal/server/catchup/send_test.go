package catchup

import (
	"errors"
	"io"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/state/transfer"
)

// TestDescribe checks that the message describes the snapshot that is actually sent, which is never older than the
// snapshot that raft asked for.
func TestDescribe(t *testing.T) {
	f := newFixture(t)
	f.applied = 20
	st, release, err := f.Capture(t.Context())
	must(t, err)
	defer release()
	msg, err := describe(&pb.Message{Snapshot: snapshotAt(10, 1)}, st, transfer.FormatRecords)
	must(t, err)
	if meta := msg.GetSnapshot().GetMetadata(); meta.GetIndex() != 20 || len(meta.GetConfState().GetVoters()) != 1 {
		t.Errorf("snapshot metadata = %v, want index 20 and 1 voter", meta)
	}
	if _, err := describe(&pb.Message{Snapshot: snapshotAt(21, 1)}, st, transfer.FormatRecords); err == nil {
		t.Error("describe accepted a snapshot older than raft asked for, want an error")
	}
	term := uint64(5)
	st.Checkpoint.AppliedTerm = 6
	if _, err := describe(&pb.Message{Term: &term, Snapshot: snapshotAt(10, 1)}, st, transfer.FormatRecords); err == nil {
		t.Error("describe accepted entries of a term later than the sender's, want an error")
	}
}

// TestOldStateIsNotSent checks that a snapshot older than raft asked for is reported as failed, and that its
// files are released.
func TestOldStateIsNotSent(t *testing.T) {
	f := newFixture(t)
	f.applied = 5
	to := uint64(2)
	f.Send(&pb.Message{To: &to, Snapshot: snapshotAt(6, 1)})
	f.awaitSent(outcome{2, false})
}

// TestSendOnce checks that a member is sent one snapshot at a time, and that raft is told when a second snapshot is
// rejected.
func TestSendOnce(t *testing.T) {
	f := newFixture(t)
	f.recipients.begin(2)
	to := uint64(2)
	f.Send(&pb.Message{To: &to})
	f.awaitSent(outcome{2, false})
}

func TestOutvotedMemberSendsNoSnapshot(t *testing.T) {
	f := newFixture(t)
	f.applied, f.to = 5, newFixture(t)
	f.cfg.IsOutvoted = func() bool { return true }
	to := uint64(2)
	f.Send(&pb.Message{To: &to, Snapshot: snapshotAt(5, 1)})
	f.awaitSent(outcome{2, false})
	err := f.Write(t.Context(), io.Discard, 3, func(*pb.Message) error { return nil })
	if !errors.Is(err, errOutvoted) {
		t.Errorf("Write for a repair returned %v, want %v", err, errOutvoted)
	}
}
