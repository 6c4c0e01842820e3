package server

import (
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/server/catchup"
	"keelson/internal/server/checkpointer"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// Install replaces the state of the member by a received one, on the apply goroutine. A crash
// between two steps is safe because of their order:
//
//  1. check the received state; nothing has changed yet
//  2. write the checkpoint that names the new revision log: a restart finds the new state now
//  3. replace the stores in memory, all at the same index
//  4. notify peers, watchers and waiting reads
//  5. delete the old revision log when the last view of it is released
//
// Readers and watchers are not interrupted: their views do not change. A watcher that is behind
// continues in the history of the new state, or gets the error that its revision is compacted.
func (s *Server) Install(snapshot *pb.Snapshot) error {
	s.counts.SnapshotApplying(true)
	defer s.counts.SnapshotApplying(false)
	start, at := s.cfg.Clock.Now(), snapshot.GetMetadata()
	fields := []zap.Field{
		zap.Uint64("current-applied-index", uint64(s.Applied())),
		zap.Uint64(
			"incoming-leader-snapshot-index",
			at.GetIndex(),
		),
		zap.Uint64("incoming-leader-snapshot-term", at.GetTerm()),
	}
	s.log.Info("applying snapshot", fields...)
	r := s.CatchUp.Take(snapshot)
	if r == nil {
		return fmt.Errorf(
			"failed to find the state of index %d, term %d: it was never received here",
			at.GetIndex(),
			at.GetTerm(),
		)
	}
	if have, gets := s.kv.Revision(), r.Store.Revision(); gets < have {
		s.CatchUp.Discard(r)
		return fmt.Errorf(
			"the state received ends at revision %d, this member is at %d already: they are not of one history",
			gets,
			have,
		)
	}
	if err := s.switchState(r); err != nil {
		return err
	}
	s.log.Info("applySnapshot: opened snapshot backend", zap.String("directory", r.Incoming.Dir))
	s.notifyInstalled(r)
	s.log.Info("applied snapshot", append(fields, zap.Duration("took", s.cfg.Clock.Now().Sub(start)))...)
	return nil
}

// switchState does steps 2 and 3 and retires the old log.
func (s *Server) switchState(r *catchup.Received) error {
	var old *revlog.Log
	m, ck, before := s.cfg.Machine, r.Incoming.Checkpoint, s.cfg.Machine.Members.Version()
	err := s.checkpoints.Replace(
		ck,
		checkpointer.Kept{Applied: ck.Applied, Manifest: r.Incoming.Manifest},
		func() (err error) {
			start := s.cfg.Clock.Now()
			if err := r.Incoming.Commit(s.cfg.SnapDir); err != nil {
				return errors.Join(err, r.Incoming.Close())
			}
			s.cfg.Metrics.InstallSyncTook(s.cfg.Clock.Now().Sub(start))
			// Restore permissions first, so that the old ones never apply to the new keys. Leases come with
			// their keys.
			isLeases := func(s checkpoint.Section) bool { return s.Name == state.SectionLeases }
			if _, err := m.Restore(slices.DeleteFunc(slices.Clone(ck.Sections), isLeases)); err != nil {
				return err
			}
			s.Users.Installed()
			if old, err = s.kv.Replace(r.Store); err != nil {
				return err
			}
			m.Leases.Replace(r.Leases)
			s.restoreTimes(ck.Sections)
			s.restoreDigests(ck.Sections, ck.Applied)
			s.appliedTerm = ck.AppliedTerm
			s.revlog.Store(r.Incoming.Log)
			s.Space.Measure()
			return nil
		},
	)
	if err != nil {
		return err
	}
	old.Retire()
	s.retiredLog.Store(old)
	if v := m.Members.Version(); v != before && v != "" {
		return s.Versions.Changed(before, v)
	}
	return nil
}

// notifyInstalled does step 4.
func (s *Server) notifyInstalled(r *catchup.Received) {
	s.Space.Installed()
	s.compactor.Restart()
	s.showAlarms()
	s.Versions.Restored()
	s.applied.Store(uint64(r.Index))
	s.cfg.Hub.Publish(base.Batch{Revision: s.kv.Revision()})
	if c := s.kv.CompactRevision(); c != mvcc.NeverCompacted {
		s.cfg.Hub.Compacted(c)
	}
	s.reads.AppliedTo(r.Index)
	s.Cluster.Installed()
}
