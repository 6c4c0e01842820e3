package replica

import (
	"errors"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// The log goroutine installs a snapshot that raft accepted. A crash may interrupt this anywhere:
//
//	1. what was queued for the log before is stored and acknowledged
//	2. the snapshot's term and vote are made durable
//	3. the apply goroutine applies what was queued before, then installs the snapshot
//	4. a durable record in the log voids the older entries
//	5. raft's view of the log is reset to the snapshot
//	6. the commit index, entries and what else is queued are stored
//	7. raft and the leader get the acknowledgement
//
// If the member crashes before step 3 is complete, the leader sends the snapshot again. After a later crash
// the state is newer than the log, and opening the log performs step 4. Step 2 comes first because a
// member's term must never be lower than its last entry's term.

// sendSnapshot starts sending a snapshot to a follower that needs entries that are no longer in the log.
func (r *Replica) sendSnapshot(m *pb.Message) {
	r.log.Info("a member needs a snapshot", zap.Stringer("to", base.MemberID(m.GetTo())),
		zap.Uint64("snapshot-index", m.GetSnapshot().GetMetadata().GetIndex()))
	r.cfg.Snapshots.SendSnapshot(m)
}

// installSnapshot persists the vote, installs the snapshot and resets the log (steps 2 to 5 above). It runs
// on the log goroutine.
func (r *Replica) installSnapshot(w *logWriter, m *pb.Message) error {
	meta := m.Snapshot.GetMetadata()
	if r.cfg.Snapshots == nil {
		return errors.New("a leader sent a snapshot: this member cannot install one; " +
			"remove this member, empty its data directory and add it again")
	}
	if err := w.storeVote(m); err != nil {
		return err
	}
	to := applied{base.Index(meta.GetIndex()), base.Term(meta.GetTerm()), meta.GetConfState()}
	if err := r.onApply(func() error { return r.install(m.Snapshot, to) }); err != nil {
		return fmt.Errorf("install the snapshot at index %d: %w", to.index, err)
	}
	if err := w.log.SaveSnapshot(to.index, to.term, to.conf); err != nil {
		return fmt.Errorf("write the raft log: %w", err)
	}
	r.storage.reset(to)
	return nil
}

// install replaces the machine's state (step 3 above). It runs on the apply goroutine.
func (r *Replica) install(s *pb.Snapshot, to applied) error {
	r.log.Info(
		"installing a snapshot",
		zap.Uint64("snapshot-index", uint64(to.index)),
		zap.Uint64("applied-index", uint64(r.Applied())),
	)
	if to.index <= r.Applied() { // raft ignores snapshots that are not newer than its commit index
		return fmt.Errorf("index %d is applied already", r.Applied())
	}
	if err := r.cfg.Snapshots.Install(s); err != nil {
		return err
	}
	r.lastApplied = to
	r.applied.Store(uint64(to.index))
	r.appliedTerm.Store(uint64(to.term))
	r.storage.setApplied(to)
	return nil
}

// onApply runs f on the apply goroutine, after everything queued for it, and waits. If f fails
// nothing more is applied.
func (r *Replica) onApply(f func() error) error {
	done := make(chan error, 1)
	queued := r.applyq.do(func() {
		err := f()
		done <- err
		if err != nil {
			r.halt()
		}
	})
	if !queued {
		return ErrStopped
	}
	select {
	case err := <-done:
		return err
	case <-r.stop:
		// f may have ended at the same moment, and its error is more informative.
		select {
		case err := <-done:
			return err
		default:
			return ErrStopped
		}
	}
}

// storeVote makes the term and vote of m durable. It does not store the commit index, which is only valid
// together with the snapshot.
func (w *logWriter) storeVote(m *pb.Message) error {
	if m.Term == nil || m.GetTerm() == w.stored.GetTerm() && m.GetVote() == w.stored.GetVote() {
		return nil
	}
	w.stored = &pb.HardState{Term: m.Term, Vote: m.Vote, Commit: proto.Uint64(w.stored.GetCommit())}
	w.behind = true
	return w.store(nil, true)
}
