package scheduler

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/ops/backup"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// duty is the state of a member from its takeover until it resigns. It belongs to the chain's loop.
type duty struct {
	*Manager
	generation base.GenerationID
	writer     *backup.Writer

	// tip is the last position that was stored. If linked is set, the next log file starts there. Otherwise the log
	// is disabled, or is waiting for a base.
	tip     backup.Position
	linked  bool
	current time.Time         // the last time at which nothing was unsaved
	stores  [sha256.Size]byte // backup.StoresDigest at the tip, or zero if the next log file must include the stores
	// keys is the digest at keysRevision, which is beyond the tip after a failed upload.
	keys         *backup.Digester
	keysRevision int64

	base     *backup.Base // the newest base, or nil
	offChain bool         // the newest base is not on the last chain, or a newer one was lost
	task     *task        // the base or cleanup that is running, or nil

	// These readings of the clock say when each kind of work was last done.
	logged, inspected, cleaned, baseSeen time.Time
}

// snapshot is the member's state after one raft entry.
type snapshot struct {
	checkpoint checkpoint.Checkpoint
	view       *mvcc.View
	marks      []backup.Mark
	time       time.Time // read after the capture
}

// capture returns the current state. The caller releases its view.
func (m *Manager) capture(ctx context.Context) (*snapshot, error) {
	ck, v, err := m.cfg.Capture(ctx)
	if err != nil {
		return nil, err
	}
	m.noteRevision()
	return &snapshot{ck, v, m.marks.list(), m.cfg.Clock.Now()}, nil
}

// position returns the position of a snapshot, given the digest of its keys.
func (m *Manager) position(s *snapshot, keys *backup.Digester) backup.Position {
	return backup.Position{
		Index: s.checkpoint.Applied, Term: s.checkpoint.AppliedTerm,
		Revision: s.view.Revision(), CompactRevision: s.view.CompactRevision(),
		Digest: keys.Digest(), Time: backup.MillisOf(s.time), Entry: m.recentEntry(s.checkpoint.Applied),
	}
}

// step does the work that is due. After a failure, the same work is still due.
func (d *duty) step(ctx context.Context) error {
	var suspect bool
	d.update(func() { suspect, d.mu.suspect = d.mu.suspect, false })
	if suspect {
		if resigned, err := d.inspect(ctx); resigned || err != nil {
			return err
		}
	}
	wantsBase := d.task == nil && d.baseDue()
	wantsLog := d.linked && d.elapsed(d.logged, d.cfg.LogInterval)
	if wantsBase || wantsLog {
		if err := d.save(ctx, wantsBase); err != nil {
			return err
		}
	}
	if d.elapsed(d.inspected, backup.HeartbeatInterval) {
		if resigned, err := d.inspect(ctx); resigned || err != nil {
			return err
		}
	}
	if d.task == nil && d.base != nil && d.elapsed(d.cleaned, cleanupPause) {
		d.startCleanup(ctx)
	}
	return nil
}

// save captures the state, brings the log up to it, and starts a base there if one is wanted.
func (d *duty) save(ctx context.Context, wantsBase bool) error {
	// The capture includes every write that was acknowledged before this time.
	start := d.cfg.Clock.Now()
	if err := d.confirmDuty(ctx); err != nil {
		return err
	}
	s, err := d.capture(ctx)
	if err != nil {
		return err
	}
	defer func() {
		if s != nil {
			s.view.Release()
		}
	}()
	if d.linked {
		if err := d.extend(ctx, s, wantsBase); err != nil {
			return err
		}
	}
	if d.linked {
		d.current, d.logged = start, start
		d.publish()
	}
	if !wantsBase {
		return nil
	}
	if err := d.startBase(ctx, s); err != nil {
		return err
	}
	s = nil // The base releases the view.
	return nil
}

// saveRest saves what this member has applied, without asking the other members.
func (d *duty) saveRest(ctx context.Context) error {
	if !d.linked || d.unfit() || d.wrongData {
		return nil
	}
	ctx, cancel := d.withTimeout(ctx, readTimeout)
	defer cancel()
	s, err := d.capture(ctx)
	if err != nil {
		return err
	}
	defer s.view.Release()
	return d.extend(ctx, s, false)
}

// extend writes a log file from the tip to s if anything has changed. If exact is set, a later raft index counts as a
// change, so that the tip becomes the position of s. If the changes are no longer available, extend clears d.linked.
func (d *duty) extend(ctx context.Context, s *snapshot, exact bool) error {
	// History is never regained, so what is complete after the capture is complete in its view.
	complete, err := d.release(ctx, d.tip.Revision)
	if err != nil {
		return err
	}
	if !complete && s.view.Revision() > d.tip.Revision {
		d.unlink()
		return nil
	}
	stores := backup.StoresDigest(&s.checkpoint)
	if s.checkpoint.Applied == d.tip.Index {
		return nil
	}
	changed := s.view.Revision() != d.tip.Revision || s.view.CompactRevision() != d.tip.CompactRevision
	if !changed && !exact && stores == d.stores {
		return nil
	}

	err = s.view.Changes(d.keysRevision+1, func(r revlog.Record) bool {
		d.keys.Add(r.Key, r.Tombstone, r.KV)
		return true
	})
	if err != nil {
		d.resign() // The digest is now between two revisions, and a takeover computes it again.
		return err
	}
	d.keysRevision = s.view.Revision()
	segment := backup.Segment{From: d.tip, To: d.position(s, d.keys), Marks: s.marks}
	size, err := d.writer.WriteLog(ctx, segment, func(w *backup.LogWriter) error {
		var failed error
		err := s.view.Changes(segment.From.Revision+1, func(r revlog.Record) bool {
			failed = w.Record(r.Rev, r.Tombstone, r.KV)
			return failed == nil
		})
		if err := cmp.Or(failed, err); err != nil || stores == d.stores {
			return err
		}
		return w.Stores(&s.checkpoint)
	})
	if errors.Is(err, backup.ErrIncomplete) {
		d.unlink()
		return nil
	}
	if d.counted("log", err) != nil {
		return err
	}
	d.tip, d.stores = segment.To, stores
	d.setOwn(known{d.generation, d.tip})
	took := d.cfg.Clock.Now().Sub(s.time)
	d.update(func() {
		d.mu.figures.Bytes += size
		d.mu.figures.LogTook = took
	})
	_, err = d.release(ctx, d.tip.Revision)
	return err
}

// unlink gives up the chain, so that the next base starts a new one.
func (d *duty) unlink() {
	d.cfg.Logger.Warn(
		"changes were compacted before they could be saved: they are missing in the backups, and a new base follows",
		zap.Int64("after-revision", d.tip.Revision), zap.Stringer("since", d.tip.Time))
	d.linked, d.keys = false, nil
}

// inspect reads the repository, and resigns if it no longer ends at the tip. That happens if files were lost, or
// if another member or a copy of the cluster has written to it.
func (d *duty) inspect(ctx context.Context) (resigned bool, err error) {
	g, err := d.repo.Generation(ctx, d.generation)
	if d.counted("list", err) != nil {
		return false, err
	}
	d.inspected = d.cfg.Clock.Now()
	d.observe(g)
	last, _ := g.LastChain()
	var changed bool
	switch {
	case g.Description == nil:
		return false, backup.ErrGone
	case d.linked:
		changed = last.End != d.tip || g.Newest.Index > d.tip.Index
	case d.task == nil: // A running base may be ahead of the tip.
		changed = g.Newest.Index > d.tip.Index
	}
	revisions := []zap.Field{
		zap.Int64("saved-revision", d.tip.Revision), zap.Int64("restorable-revision", last.End.Revision),
	}
	switch {
	case d.own().isBeyond(g):
		d.cfg.Logger.Warn("the newest backups have disappeared or are damaged; saving the data again", revisions...)
	case changed:
		d.cfg.Logger.Info("the backups no longer end where this member left them; reading them again", revisions...)
	}
	d.remember(d.generation) // This does nothing unless an earlier attempt failed.
	if changed {
		d.resign()
		lifecycle.Signal(d.wake)
	}
	return changed, nil
}

// observe takes note of the bases, gaps and problems in the repository.
func (d *duty) observe(g *backup.Generation) {
	last, _ := g.LastChain()
	d.base = g.NewestBase()
	d.offChain = d.base != nil && d.cfg.LogInterval > 0 && !slices.Contains(last.Bases, d.base)
	if !d.linked && d.own().isBeyond(g) {
		d.offChain = true
	}
	d.update(func() { d.mu.figures.Gaps, d.mu.figures.Problems = len(g.Gaps), len(g.Problems) })
	d.publish()
}

// publish makes the progress visible to the heartbeat, the status and the metrics.
func (d *duty) publish() {
	d.update(func() {
		d.mu.current = d.current
		f := &d.mu.figures
		f.BaseAt, f.LogAt, f.Revision = time.Time{}, time.Time{}, 0
		if d.base == nil {
			return
		}
		f.BaseAt, f.LogAt, f.Revision = d.base.Taken.Time(), d.current, d.tip.Revision
		if d.base.EqualMembers == d.base.Members {
			f.VerifiedAt = f.BaseAt
		}
	})
}
