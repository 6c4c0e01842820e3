package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"

	"github.com/robfig/cron/v3"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/backup/scheduler"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/datadir"
)

// backupConfig returns the part of the scheduler's configuration that the flags describe. It does not connect.
func backupConfig(b *config.Backup, partBytes int64, out Outside) (c scheduler.Config, err error) {
	c = scheduler.Config{
		Store: out.BackupStore, LogInterval: b.LogInterval, Clock: out.Clock, Logger: out.Logger,
		Retention: backup.Retention{Period: b.Retention, Keep: b.Keep, Interval: b.Interval},
	}
	if b.URL != "" && c.Store == nil {
		c.Store, err = backup.OpenStore(b.URL, backup.Outside{FS: out.FS, Clock: out.Clock, PartBytes: partBytes})
	}
	if err != nil || c.Store == nil {
		return c, err
	}
	if b.Key != "" {
		c.Key, err = backup.ReadMemberKey(out.FS, b.Key)
		if err != nil {
			return c, fmt.Errorf("cannot read the file that --backup-key names: %w", withoutPath(err))
		}
	}
	if b.Schedule == "" {
		return c, nil
	}
	c.Schedule, err = cron.ParseStandard(b.Schedule)
	if err != nil {
		return c, fmt.Errorf("--backup-schedule: %w", err)
	}
	c.Retention.Interval = scheduler.LongestPause(c.Schedule, out.Clock.Now())
	if c.Retention.Interval == 0 {
		return c, fmt.Errorf("--backup-schedule %q matches no date", b.Schedule)
	}
	return c, nil
}

// withoutPath removes the name of a key file from an error, because it may be a key that was pasted by mistake.
func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}

// newBackups creates the backup scheduler without starting it. Nothing may have been replayed or reclaimed yet.
func (m *Member) newBackups(c scheduler.Config) *scheduler.Manager {
	c.MemberID, c.ClusterID = m.r.memberID, m.r.clusterID
	s := m.Server
	c.OnDuty, c.Withdrawn, c.CheckRoot = m.MakesBackups, s.Health.Withdrawn, s.Callers().CheckRoot
	c.Machine, c.Member, c.RaftLog = m.r.machine, s, m.r.wal
	c.Generation, c.Hashes, c.History = s.Generation, s.HashCheck, s.Space
	c.Capture = s.Applier.Capture
	c.WriteDB = func(ctx context.Context, w io.Writer, st *transfer.State) error {
		return s.CatchUp.WriteDB(ctx, w, transfer.DBOptions{StorageVersion: s.Versions.Storage()}, st)
	}
	if c.Store != nil && c.LogInterval > 0 {
		s.Space.ResumeHistory(m.r.history)
	}
	if c.Store != nil {
		name := path.Join(datadir.Of(m.cfg.DataDir, m.cfg.WALDir).Member, "backed-up")
		var err error
		c.Receipt, err = scheduler.OpenReceipt(m.out.FS, name, m.cfg.Backup.URL)
		if err != nil {
			c.Logger.Warn("cannot read whether this member has seen backups; assuming that it has not", zap.Error(err))
		}
	}
	return scheduler.New(c)
}

// runBackups makes backups until ctx ends.
func (m *Member) runBackups(ctx context.Context) {
	if m.Backups.Enabled() {
		m.out.Metrics.CollectBackups(m.Backups.Figures)
		m.background.Go(func() { m.Backups.Run(ctx) })
	}
}

// MakesBackups reports whether this member makes the backups of the cluster.
func (m *Member) MakesBackups() bool {
	if f := m.out.flight; f != nil && !f.pilot.IsOpen() {
		return false // A cluster that may never open must not pose as the successor of the one that it was restored from.
	}
	return isOnDuty(m.r.memberID, m.replica.State().Leader, m.r.machine.Members.Voters(), func(id base.MemberID) bool {
		return m.peers.connected(id) && m.peers.SnapshotFormat(id) == transfer.FormatRecords
	})
}

// isOnDuty reports whether the member whose ID is own is responsible for backups. Normally that is the
// leader's job. If the leader runs etcd, the connected Keelson voter with the lowest ID takes over. The voters
// must be sorted by ID.
func isOnDuty(own, leader base.MemberID, voters []membership.Member, isKeelson func(base.MemberID) bool) bool {
	if leader == own || leader == 0 || isKeelson(leader) {
		return leader == own
	}
	first := slices.IndexFunc(voters, func(m membership.Member) bool { return m.ID == own || isKeelson(m.ID) })
	return first >= 0 && voters[first].ID == own
}
