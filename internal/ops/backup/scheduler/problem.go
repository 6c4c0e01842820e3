package scheduler

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"keelson/internal/ops/backup"
)

// Problem returns the most serious problem with the backups that this member knows of, or "" if there is none. Only
// the member on duty knows of any. Unlike BackupStatus, Problem does not read the repository, so it never blocks.
func (m *Manager) Problem() string {
	if !m.Enabled() || !m.cfg.OnDuty() {
		return ""
	}
	if m.cfg.Generation.Current().ID == 0 {
		if m.cfg.Generation.Obstacle() == nil {
			return "" // The first attempt to get a generation ID has not failed.
		}
		return m.whyNoGeneration().Error()
	}
	if m.unfit() {
		return "no member is making backups, because the responsible member has withdrawn or has wrong data"
	}
	m.mu.Lock()
	chain, baseErr, beat := m.mu.chainErr, m.mu.baseErr, m.mu.beatErr
	recheck, cleanup := m.mu.recheckErr, m.mu.cleanupErr
	// The figures are left over from an earlier duty until this member has taken over.
	figures, tookOver := m.mu.figures, m.mu.writer != nil
	m.mu.Unlock()
	if errors.Is(chain, errNoGeneration) {
		chain = nil // The generation has arrived since the last attempt.
	}

	switch failed := cmp.Or(chain, baseErr); {
	case errors.Is(failed, errVanished):
		return failed.Error()
	case failed != nil:
		return fmt.Sprintf("the last backup failed: %v", failed)
	case beat != nil:
		return fmt.Sprintf("the heartbeat cannot be stored, so this cluster may be taken for dead: %v", beat)
	case tookOver && figures.Revision > 0 && m.isBehind(figures.Revision):
		return "the log is behind: changes since " + backup.FormatTime(figures.LogAt) + " are not backed up"
	case tookOver && figures.Problems > 0:
		return "files in the backup repository are missing or damaged"
	case tookOver && figures.Gaps > 0:
		return "the backups have a gap, so some points in time cannot be restored"
	case tookOver && figures.LaterGenerations > 0:
		return "the repository has a later generation, so another cluster may have replaced this one; " +
			"see `etcdctl backup list`, and if that generation is not needed, move its directory elsewhere"
	case recheck != nil:
		return fmt.Sprintf("the stored files could not be read again: %v", recheck)
	case cleanup != nil:
		return fmt.Sprintf("old backups cannot be removed: %v", cleanup)
	}
	return ""
}

// isBehind reports whether a change after the saved revision has waited too long for the log. That is the only sign of
// a repository that hangs instead of failing.
func (m *Manager) isBehind(saved int64) bool {
	unsaved, ok := m.marks.firstAfter(saved)
	return ok && m.cfg.LogInterval > 0 && m.cfg.Clock.Now().Sub(unsaved) > m.maxLag()
}

// maxLag returns how long a change may wait for the log.
func (m *Manager) maxLag() time.Duration { return 3*m.cfg.LogInterval + lagMargin }
