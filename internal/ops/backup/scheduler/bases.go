package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"go.uber.org/zap"

	"keelson/internal/ops/backup"
	"keelson/internal/state/transfer"
)

const (
	// duePause is the interval at which a job checks whether it has work to do.
	duePause = time.Second
	// cleanupPause is the time between two cleanups.
	cleanupPause = time.Hour
)

// result is what BackupNow waits for: a new base, or an error.
type result struct {
	backup.Manifest
	err error
}

// keepBases is the job that takes a base whenever a base is due, and merges and removes old files.
func (m *Manager) keepBases(ctx context.Context) (time.Duration, error) {
	now := m.Clock.Now()
	m.mu.Lock()
	p, asked, failed := m.mu.progress, m.mu.waiting, m.mu.failed[m.changes.name]
	if !p.onDuty && failed == nil {
		if m.OnDuty() { // takeOver has not finished yet
			m.mu.Unlock()
			return duePause, nil
		}
		failed = errNotOnDuty
	}
	m.mu.waiting = nil
	m.mu.Unlock()
	if !p.onDuty {
		notifyAll(asked, result{err: failed})
		return duePause, nil
	}
	due := !now.Before(m.nextBase(p.base.Time)) || m.nextBase(now).Before(p.base.Time) // the clock was ahead then
	if len(asked) > 0 || p.base.Name == "" || p.broken || due {
		man, err := m.makeBase(ctx)
		notifyAll(asked, result{man, err})
		if err != nil {
			return 0, err
		}
		m.cleaned = time.Time{}
	}
	if now.Sub(m.cleaned) < cleanupPause {
		return duePause, nil
	}
	m.cleaned = now
	m.cleanUp(ctx)
	return duePause, nil
}

func notifyAll(asked []chan<- result, r result) {
	for _, c := range asked {
		c <- r
	}
}

// nextBase returns when the next base is due, given the time of the last one.
func (m *Manager) nextBase(last time.Time) time.Time {
	if m.Schedule != nil {
		return m.Schedule.Next(last.UTC())
	}
	return last.Add(m.Interval)
}

var errWrongData = errors.New("this member's data differs from the majority's, so it is not backed up. " +
	"Compare the members with `etcdctl endpoint hashkv --cluster`, and replace this member")

// makeBase stores and verifies the whole state.
func (m *Manager) makeBase(ctx context.Context) (man backup.Manifest, err error) {
	start := m.Clock.Now()
	if p := m.where(); m.LogInterval > 0 && (p.base.Name == "" || p.broken) {
		// The next log file begins after this base.
		if _, err := m.Server.Space.KeepHistory(ctx, m.revision()+1); err != nil {
			return man, err
		}
	}
	ck, v, err := m.Server.Capture(ctx)
	if err != nil {
		return man, err
	}
	defer v.Release()
	m.mu.Lock()
	m.mu.state = [len(m.mu.state)]byte{}
	m.mu.Unlock()
	own, err := v.HashKV(ctx)
	if err != nil {
		return man, m.counted("base", err)
	}
	members, err := m.Server.HashCheck.CompareAt(ctx, v.Revision())
	if err == nil && members.Minority {
		err = errWrongData
	}
	if err != nil {
		return man, m.counted("members", err)
	}
	st := &transfer.State{Checkpoint: ck, Records: v.Records}
	info := backup.BaseInfo{Member: m.MemberID, Revision: v.Revision(), CompactRevision: own.CompactRev, Time: start}
	repository := m.repository()
	man, err = repository.WriteBase(ctx, info, func(w io.Writer) error {
		return m.Server.CatchUp.WriteDB(ctx, w, transfer.DBOptions{StorageVersion: m.Server.Versions.Storage()}, st)
	})
	if err == nil && man.HashKV != own.Hash {
		err = fmt.Errorf("the written file has the HashKV %d, the store %d", man.HashKV, own.Hash)
	}
	if err != nil {
		return man, m.counted("base", err)
	}
	var verified []string
	if members.Equal == members.Members {
		verified = []string{"members"}
	}
	if err := m.counted("manifest", repository.WriteManifest(ctx, man, verified...)); err != nil {
		return man, err
	}
	took := m.Clock.Now().Sub(start)
	m.Logger.Info(
		"backed up the whole state",
		zap.String("base", man.Base),
		zap.Int64("revision", man.Revision),
		zap.Int64("bytes", man.StoredBytes),
		zap.Int("equal-members", members.Equal),
		zap.Int("members", members.Members),
		zap.Duration("took", took),
	)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.base.Name == "" || m.mu.broken || m.LogInterval == 0 {
		m.mu.saved, m.mu.savedAt, m.mu.broken = man.Revision, man.Time, false
	}
	m.mu.base = newestBase{
		Base:     backup.Base{Name: man.Base, Revision: man.Revision, Time: man.Time, Bytes: man.StoredBytes},
		verified: append([]string{"upload", "content"}, verified...), equal: members.Equal, members: members.Members,
	}
	m.mu.figures.Bytes += man.StoredBytes
	m.mu.figures.BaseTook = took
	return man, nil
}

// cleanUp merges log files and removes old backups. A failure is not fatal, because some stores lock
// objects against deletion for a while. BackupStatus reports it.
func (m *Manager) cleanUp(ctx context.Context) {
	err := m.tryCleanUp(ctx)
	m.mu.Lock()
	before := m.mu.removal
	m.mu.removal = err
	m.mu.Unlock()
	if err != nil && before == nil && ctx.Err() == nil {
		m.Logger.Warn(
			"cannot remove old backups; trying again each hour",
			zap.String("repository", m.Store.String()),
			zap.Error(err),
		)
	}
}

func (m *Manager) tryCleanUp(ctx context.Context) error {
	p := m.where()
	c, err := backup.ReadCatalog(ctx, m.Store)
	if err != nil {
		return m.counted("list", err)
	}
	if saved, _, _ := c.Newest(); saved < p.saved {
		m.Logger.Warn("log files are missing in the repository; a new base follows",
			zap.Int64("from-revision", saved+1), zap.Int64("to-revision", p.saved))
		m.breakLog()
	}
	repository := m.repository()
	merged, failed := repository.Merge(ctx, c, m.Clock.Now())
	failed = m.counted("merge", failed)
	if merged > 0 {
		if c, err = backup.ReadCatalog(ctx, m.Store); err != nil {
			return m.counted("list", err)
		}
	}
	m.mu.Lock()
	m.mu.figures.Gaps = len(c.Gaps)
	m.mu.Unlock()
	old := m.Retention.Apply(c, m.Clock.Now())
	if len(old.Names) == 0 {
		return failed
	}
	n, err := repository.Delete(ctx, old.Names)
	if n > 0 {
		m.Logger.Info(
			"removed old backups",
			zap.Int("objects", n),
			zap.Int("bases", old.Bases),
			zap.Int("log-files", old.Logs),
		)
	}
	return cmp.Or(m.counted("delete", err), failed)
}
