package scheduler

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"go.uber.org/zap"

	"keelson/internal/ops/backup"
	"keelson/internal/server"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

const (
	// fileBytes limits the total size of the records in one log file. A single revision may exceed it.
	fileBytes = 64 << 20
	// followPause is the interval at which a member that is not on duty rereads the repository, so
	// that it can release the history that has been saved.
	followPause = 5 * time.Minute
)

// saveChanges is the job that saves the changes since the last log file.
func (m *Manager) saveChanges(ctx context.Context) (time.Duration, error) {
	if !m.OnDuty() {
		return duePause, m.follow(ctx)
	}
	if !m.where().onDuty {
		if err := m.takeOver(ctx); err != nil {
			return 0, err
		}
	}
	p := m.where()
	if m.LogInterval == 0 || p.base.Name == "" || p.broken {
		return duePause, nil // the next base begins a new log
	}
	return m.LogInterval, m.saveSince(ctx, p)
}

// follow releases the history that the member on duty has saved meanwhile.
func (m *Manager) follow(ctx context.Context) error {
	m.mu.Lock()
	m.mu.onDuty = false
	m.mu.Unlock()
	if m.LogInterval == 0 || m.Clock.Now().Sub(m.looked) < followPause {
		return nil
	}
	return m.read(ctx)
}

// takeOver puts this member on duty. It reads the repository to find out where to continue.
func (m *Manager) takeOver(ctx context.Context) error {
	if err := m.counted("claim", m.repository().Claim(ctx)); err != nil {
		return err
	}
	if err := m.read(ctx); err != nil {
		return err
	}
	// If the repository has later revisions than the cluster, the cluster was restored from an older
	// state.
	if err := m.Server.Linearize(ctx); err != nil {
		return err
	}
	revision := m.revision()
	m.mu.Lock()
	m.mu.onDuty, m.mu.broken = true, m.mu.saved > revision
	p := m.mu.progress
	m.mu.Unlock()
	m.Logger.Info("this member makes the backups", zap.String("repository", m.Store.String()),
		zap.String("newest-base", p.base.Name), zap.Int64("saved-revision", p.saved))
	m.bases.soon()
	return nil
}

// read lists the repository, and retains the history that has not been saved there yet.
func (m *Manager) read(ctx context.Context) error {
	c, err := backup.ReadCatalog(ctx, m.Store)
	if m.counted("list", err) != nil {
		return err
	}
	p, ok := progressOf(c)
	if ok {
		man, err := backup.ReadManifest(ctx, m.Store, p.base.Base)
		if m.counted("list", err) != nil {
			return err
		}
		p.base.verified = man.Verified
	} else {
		p.saved = m.revision() // there is nothing to continue
	}
	m.looked = m.Clock.Now()
	m.mu.Lock()
	m.mu.progress, m.mu.figures.Gaps = p, len(c.Gaps)
	m.mu.Unlock()
	if m.LogInterval > 0 {
		_, err = m.Server.Space.KeepHistory(ctx, p.saved+1)
	}
	return err
}

// progressOf derives the progress from a repository's catalog. ok is false if there is no base.
func progressOf(c *backup.Catalog) (p progress, ok bool) {
	if p.saved, p.savedAt, ok = c.Newest(); ok {
		p.base.Base = c.Bases[len(c.Bases)-1]
	}
	return p, ok
}

// saveSince writes log files with all changes after p.saved.
func (m *Manager) saveSince(ctx context.Context, p progress) error {
	complete, err := m.Server.Space.KeepHistory(ctx, p.saved+1)
	if err != nil {
		return err
	}
	start := m.Clock.Now()
	switch revision := m.revision(); {
	case revision <= p.saved:
		m.savedUpTo(p.saved, start)
		return nil
	case complete > p.saved+1:
		m.Logger.Warn(
			"changes were compacted before they could be saved: they are missing in the backups, and a new base follows",
			zap.Int64("from-revision", p.saved+1),
			zap.Int64("to-revision", complete-1),
			zap.Time("since", p.savedAt),
		)
		m.breakLog()
		return nil
	}
	if _, err := backup.ReadManifest(ctx, m.Store, p.base.Base); errors.Is(err, fs.ErrNotExist) {
		// A different disk is mounted there, no disk is mounted, or the repository was emptied.
		m.mu.Lock()
		m.mu.onDuty = false
		m.mu.Unlock()
		return fmt.Errorf("the newest base is missing in the repository, which is read again: %w", err)
	}
	ck, v, err := m.Server.Capture(ctx)
	if err != nil {
		return err
	}
	defer v.Release()
	repository := m.repository()
	for from := p.saved + 1; from <= v.Revision(); {
		f, err := m.nextFile(v, from, start)
		if err != nil {
			return err
		}
		f.Base = p.base.Name
		last := f.To == v.Revision()
		digest, changed := m.stateChanged(&ck)
		bytes, err := repository.WriteLog(ctx, f, func(w *backup.LogWriter) error {
			if err := writeRecords(w, v, f); err != nil {
				return err
			}
			if last && changed {
				if err := w.State(&ck); err != nil {
					return err
				}
			}
			for _, t := range m.times.Between(f.From-1, f.To-1) {
				w.Time(t)
			}
			return nil
		})
		if errors.Is(err, backup.ErrIncomplete) {
			m.breakLog()
		}
		if m.counted("log", err) != nil {
			return err
		}
		m.savedUpTo(f.To, f.Time)
		m.mu.Lock()
		m.mu.figures.Bytes += bytes
		m.mu.figures.LogTook = m.Clock.Now().Sub(start)
		if last {
			m.mu.state = digest
		}
		m.mu.Unlock()
		from = f.To + 1
	}
	return nil
}

// nextFile returns the revision range of the next log file. The range normally ends at the last revision of v,
// which was current at the given time. If the records exceed fileBytes, the range ends at an earlier revision
// whose time is known.
func (m *Manager) nextFile(v *mvcc.View, from int64, at time.Time) (backup.LogFile, error) {
	f, size := backup.LogFile{From: from, To: v.Revision(), Time: at}, 0
	err := v.Changes(from, func(r revlog.Record) bool {
		if size >= fileBytes && r.Rev.Sub == 0 {
			f.To = r.Rev.Main - 1
			return false
		}
		size += len(r.Key) + len(r.KV)
		return true
	})
	if f.To < v.Revision() {
		if points := m.times.Between(from-1, f.To); len(points) > 0 {
			last := points[len(points)-1]
			f.To, f.Time = last.Revision, last.Time
		}
	}
	return f, err
}

func writeRecords(w *backup.LogWriter, v *mvcc.View, f backup.LogFile) error {
	var failed error
	err := v.Changes(f.From, func(r revlog.Record) bool {
		if r.Rev.Main > f.To {
			return false
		}
		failed = w.Record(&r)
		return failed == nil
	})
	if failed != nil {
		return failed
	}
	return err
}

// stateChanged reports whether leases, members, alarms or users differ from those in the last log
// file.
func (m *Manager) stateChanged(ck *checkpoint.Checkpoint) (digest [sha256.Size]byte, changed bool) {
	h := sha256.New()
	for _, s := range ck.Sections {
		if s.Name != state.SectionHashes && s.Name != server.SectionTimes && s.Name != server.SectionDigest {
			h.Write([]byte(s.Name))
			h.Write(s.Data)
		}
	}
	h.Sum(digest[:0])
	m.mu.Lock()
	defer m.mu.Unlock()
	return digest, digest != m.mu.state
}

func (m *Manager) savedUpTo(revision int64, at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.saved, m.mu.savedAt = revision, at
}

// breakLog makes a new base due.
func (m *Manager) breakLog() {
	m.mu.Lock()
	m.mu.broken = true
	m.mu.Unlock()
	m.bases.soon()
}
