package app

import (
	"context"
	"fmt"
	"slices"

	"github.com/robfig/cron/v3"

	"keelson/internal/base"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/backup/scheduler"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
)

// newBackups creates the backup scheduler that the flags describe, without starting it.
func (m *Member) newBackups() (*scheduler.Manager, error) {
	b := &m.cfg.Backup
	c := scheduler.Config{
		MemberID: m.r.memberID, ClusterID: m.r.clusterID, Store: m.out.BackupStore,
		Interval: b.Interval, LogInterval: b.LogInterval, Retention: backup.Retention{Every: b.Retention, Keep: b.Keep},
		OnDuty: m.makesBackups, Server: m.Server, Clock: m.out.Clock, Logger: m.out.Logger,
	}
	var err error
	if b.URL != "" && c.Store == nil {
		if c.Store, err = backup.OpenStore(b.URL, backup.Outside{FS: m.out.FS, Clock: m.out.Clock}); err != nil {
			return nil, err
		}
	}
	if b.Recipients != "" {
		if c.Recipients, err = backup.ReadRecipients(m.out.FS, b.Recipients); err != nil {
			return nil, fmt.Errorf("--backup-recipients: %w", err)
		}
	}
	if b.Schedule != "" {
		if c.Schedule, err = cron.ParseStandard(b.Schedule); err != nil {
			return nil, fmt.Errorf("--backup-schedule: %w", err)
		}
	}
	return scheduler.New(c), nil
}

// runBackups makes backups until ctx ends.
func (m *Member) runBackups(ctx context.Context) {
	if m.Backups.Store != nil {
		m.out.Metrics.CollectBackups(m.Backups.Figures)
		m.background.Go(func() { m.Backups.Run(ctx) })
	}
}

// makesBackups reports whether this member makes the backups of the cluster.
func (m *Member) makesBackups() bool {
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
