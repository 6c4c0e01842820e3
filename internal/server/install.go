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

// Install replaces the member's state with a received snapshot. It runs on the apply goroutine. The order of
// the steps makes a crash between any two of them safe:
//
//  1. Check the snapshot. Nothing has changed yet.
//  2. Write the checkpoint that refers to the new revision log. A restart now finds the new state.
//  3. Replace the in-memory stores, all at the same index.
//  4. Notify peers, watchers and waiting reads.
//  5. Delete the old revision log once its last view is released.
//
// Readers and watchers are not interrupted, because their views do not change. A watcher that is behind
// continues in the new state's history, or is told that its revision has been compacted.
func (a *Applier) Install(snapshot *pb.Snapshot) error {
	s := a.s
	s.counts.SnapshotApplying(true)
	defer s.counts.SnapshotApplying(false)
	start, at := s.cfg.Clock.Now(), snapshot.GetMetadata()
	fields := []zap.Field{
		zap.Uint64("current-applied-index", uint64(s.Applied())),
		zap.Uint64("incoming-leader-snapshot-index", at.GetIndex()),
		zap.Uint64("incoming-leader-snapshot-term", at.GetTerm()),
	}
	s.log.Info("applying snapshot", fields...)
	r := s.CatchUp.Take(snapshot)
	if r == nil {
		return fmt.Errorf(
			"cannot install the snapshot at index %d, term %d: it was never received here",
			at.GetIndex(),
			at.GetTerm(),
		)
	}
	if have, gets := s.kv.Revision(), r.Store.Revision(); gets < have {
		s.CatchUp.Discard(r)
		return fmt.Errorf(
			"the received snapshot ends at revision %d, but this member is already at %d: their histories differ",
			gets,
			have,
		)
	}
	if err := a.switchState(r); err != nil {
		return err
	}
	s.log.Info("applySnapshot: opened snapshot backend", zap.String("directory", r.Incoming.Dir))
	a.notifyInstalled(r)
	s.log.Info("applied snapshot", append(fields, zap.Duration("took", s.cfg.Clock.Now().Sub(start)))...)
	return nil
}

// switchState writes the snapshot's checkpoint, replaces the in-memory stores and retires the old log.
func (a *Applier) switchState(r *catchup.Received) error {
	s := a.s
	var old *revlog.Log
	m, ck, before := s.cfg.Machine, r.Incoming.Checkpoint, s.cfg.Machine.Members.Version()
	if err := s.Generation.Install(ck); err != nil {
		return errors.Join(err, r.Incoming.Close())
	}
	err := s.checkpoints.Replace(
		ck,
		checkpointer.Kept{Applied: ck.Applied, Manifest: r.Incoming.Manifest},
		func() (err error) {
			start := s.cfg.Clock.Now()
			if err := r.Incoming.Commit(s.cfg.SnapDir); err != nil {
				return errors.Join(err, r.Incoming.Close())
			}
			s.cfg.Metrics.InstallSyncTook(s.cfg.Clock.Now().Sub(start))
			// Restore permissions first, so that the old permissions never apply to the new keys. Leases are replaced
			// later, together with their keys.
			isLeases := func(s checkpoint.Section) bool { return s.Name == state.SectionLeases }
			if _, err := m.Restore(slices.DeleteFunc(slices.Clone(ck.Sections), isLeases)); err != nil {
				return err
			}
			s.Users.Installed()
			if old, err = s.kv.Replace(r.Store); err != nil {
				return err
			}
			m.Leases.Replace(r.Leases)
			s.Operations.RestoreTimes(ck.Sections)
			s.HashCheck.RestoreDigests(ck.Sections, ck.Applied)
			a.appliedTerm = ck.AppliedTerm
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

// notifyInstalled tells peers, watchers and waiting reads about the new state.
func (a *Applier) notifyInstalled(r *catchup.Received) {
	s := a.s
	s.Space.Installed()
	s.compactor.Restart()
	a.showAlarms()
	s.Space.AlarmsChanged()
	s.Versions.Restored()
	s.applied.Store(uint64(r.Index))
	s.cfg.Hub.Publish(base.Batch{Revision: s.kv.Revision()})
	if c := s.kv.CompactRevision(); c != mvcc.NeverCompacted {
		s.cfg.Hub.Compacted(c)
	}
	s.rounds.AppliedTo(r.Index)
	s.Cluster.Installed()
}
