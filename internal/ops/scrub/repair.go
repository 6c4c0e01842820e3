package scrub

import (
	"context"
	"errors"
	"path"
	"slices"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/storage/wal"
)

// notNeeded is the repair reported for a raft log file that startup no longer reads.
const notNeeded = "not needed any more"

// repair makes a damaged file unnecessary. It returns a description of the repair, or "" if it failed.
//
//	segment      written again, with the damaged records from other members
//	checkpoint   a new one is taken: all that it has is in memory
//	keyring      written again from memory
//	raft log     the log continues in a new file; once a checkpoint covers an entry in that file,
//	             startup no longer reads the damaged one
func (m *Manager) repair(ctx context.Context, f file) (how string) {
	at := m.position()
	if at.hasRepaired(Damage{File: f.name, Repair: notNeeded}) {
		return notNeeded
	}
	err := at.Repairs.Check(m.cfg.Clock.Now())
	if err == nil {
		err = m.replace(ctx, f)
	}
	applied := m.cfg.Applied()
	if err == nil {
		err = m.cfg.TakeCheckpoint(ctx)
	}
	if ctx.Err() != nil {
		return ""
	}
	switch {
	case err != nil:
		m.cfg.Logger.Error("cannot repair a damaged file", zap.String("file", f.name), zap.Error(err))
	case f.kind != RaftLog:
		how = "written again"
	case m.isOld(f.name, applied):
		how = notNeeded
	}
	return how
}

func (m *Manager) replace(ctx context.Context, f file) error {
	switch f.kind {
	case Checkpoint:
		return nil
	case Keyring:
		return m.cfg.Ring.Rewrite()
	case RaftLog:
		return m.leave(ctx, f.name)
	}
	err := m.cfg.Log().Rewrite(ctx, f.name, m.cfg.Limiter(rewriteBytesPerS))
	if err == nil {
		m.cfg.Records.forget(f.name)
	}
	return err
}

// rewriteBytesPerS matches the rate at which space is reclaimed.
const rewriteBytesPerS = 64 << 20

// leave switches the raft log to a new file, unless it has already moved past the named one, and waits
// up to a minute for an entry in a later file to be applied.
func (m *Manager) leave(ctx context.Context, name string) error {
	if m.isOld(name, m.cfg.Applied()) {
		return nil
	}
	m.cfg.WAL.Leave()
	t := m.cfg.Clock.NewTicker(time.Second)
	defer t.Stop()
	for range 60 {
		select {
		case <-t.C():
		case <-ctx.Done():
			return nil
		}
		if m.isOld(name, m.cfg.Applied()) {
			return nil
		}
	}
	return errIdle
}

var errIdle = errors.New("the file is still needed at startup, until the next write")

// isOld reports whether startup from a checkpoint at the applied index would skip the named raft log file.
func (m *Manager) isOld(name string, applied base.Index) bool {
	infos, err := wal.Segments(m.cfg.FS, m.cfg.RaftLog)
	next := 1 + slices.IndexFunc(infos, func(i wal.SegmentInfo) bool { return path.Join(m.cfg.RaftLog, i.Name) == name })
	return err == nil && next < len(infos) && infos[next].First <= applied
}

// repairRead repairs the segments in which reads have found damage.
func (m *Manager) repairRead(ctx context.Context) {
	if m.cfg.Records == nil {
		return
	}
	for _, d := range m.cfg.Records.take() {
		if !slices.Contains(m.cfg.Log().Sealed(), d.File) {
			if err := m.cfg.Seal(ctx); err != nil {
				m.cfg.Logger.Warn("cannot seal a damaged segment", zap.String("file", d.File), zap.Error(err))
			}
			if !slices.Contains(m.cfg.Log().Sealed(), d.File) {
				continue // only an old view has it
			}
		}
		m.damaged(ctx, file{kind: Values, name: d.File}, d)
	}
}
