package space

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/revlog"
)

const (
	reclaimDeadShare = 0.5 // rewrite a segment when half of it is dead
	// minDeadShare is the share of dead bytes that a segment needs to be rewritten once the quota is reached.
	minDeadShare = 1.0 / 32
	// anyDeadShare makes Defragment rewrite a segment for a single dead record.
	anyDeadShare = 1e-9

	// Rates in bytes read and written per second. Rewriting at 64 or 128 MB/s hardly slows the raft log's syncs,
	// but 256 MB/s does. Background work gets a quarter of the rate of work that a client is waiting for.
	reclaimBytesPerS = 64 << 20
	defragBytesPerS  = 256 << 20
	reclaimCheck     = time.Minute

	// Pauses are short and frequent, because a write may have to wait for the work between two
	// pauses.
	limiterBytes = 256 << 10
	// maxLimiterPause limits the pause after work that took very long.
	maxLimiterPause = 100 * time.Millisecond
	// After limiterIdle without an applied entry there are no pauses.
	limiterIdle = time.Second
)

// Reclaim triggers a pass of RunReclaim. It does not block.
func (m *Manager) Reclaim() { lifecycle.Signal(m.reclaims) }

// crowding returns a number from 0, if the segments use three quarters of the quota or less, to 1,
// if they use all of it.
func crowding(used, quota int64) float64 {
	from := quota / 4 * 3
	if quota <= 0 || used <= from {
		return 0
	}
	return min(float64(used-from)/float64(quota-from), 1)
}

// wasteful reports whether a rewrite would help once the quota is reached. If the share of dead bytes across all
// segments exceeds minDeadShare, the same must be true of at least one segment.
func (m *Manager) wasteful() bool {
	used := m.used.Load()
	return float64(used-m.live.Load()) > minDeadShare*float64(used)
}

// background returns the required share of dead bytes and the limiter for the next segment that RunReclaim
// rewrites.
func (m *Manager) background() (share float64, limit func(int)) {
	m.dropHistory()
	free := 1 - crowding(m.used.Load(), m.cfg.Quota)
	if free == 0 {
		return minDeadShare, nil // no limiter, because writes are waiting for the rewrite
	}
	limit = m.Limiter(int(reclaimBytesPerS / free))
	if m.OK() != nil {
		return minDeadShare, limit // on a full disk, nobody should have to ask for a defragmentation
	}
	return max(reclaimDeadShare*free, minDeadShare), limit
}

// RunReclaim rewrites segments with many dead records, both after each compaction and periodically. It
// returns when Config.Life stops.
func (m *Manager) RunReclaim() {
	t := m.cfg.Clock.NewTicker(reclaimCheck)
	defer t.Stop()
	for {
		select {
		case <-m.reclaims:
		case <-t.C():
		case <-m.cfg.Life.Done():
			return
		}
		rewrote, err := m.rewrite(m.cfg.Life.Context(), m.background)
		if err == nil && m.crowded(0) && m.wasteful() {
			rewrote, err = m.rewriteActive(rewrote)
		}
		m.reclaimed.Open()
		if err != nil && !errors.Is(err, context.Canceled) {
			if !errors.Is(err, vfs.ErrNoSpace) {
				m.cfg.Member.Failed(err)
			}
			m.cfg.Logger.Error("failed to reclaim space", zap.Error(err))
		}
		if rewrote {
			m.cfg.Checkpoints.Request()
		}
	}
}

// rewriteActive seals the active segment and then rewrites segments. This is needed because the quota may be barely
// larger than the active segment, which cannot be rewritten until it is sealed.
func (m *Manager) rewriteActive(before bool) (rewrote bool, err error) {
	var rotated error
	err = m.cfg.Member.OnApply(m.cfg.Life.Context(), func() { rotated = m.cfg.Member.Log().Rotate() })
	if err != nil || rotated != nil {
		return before, nil // the next run tries again
	}
	rewrote, err = m.rewrite(m.cfg.Life.Context(), m.background)
	return rewrote || before, err
}

// rewrite rewrites all segments that have enough dead bytes. Before each segment it calls the given function to get
// the required share of dead bytes and the limiter. The old files are deleted after the next checkpoint. On a full
// disk rewrite takes that checkpoint itself.
func (m *Manager) rewrite(ctx context.Context, how func() (share float64, limit func(int))) (rewrote bool, err error) {
	for {
		share, limit := how()
		more, err := m.rewriteOne(ctx, share, limit)
		switch {
		case errors.Is(err, revlog.ErrRetired):
			return false, nil // the whole log is deleted
		case err != nil || !more:
			return rewrote, err
		}
		rewrote = true
		m.measureLog()
		m.reclaimed.Open()
	}
}

// rewriteOne is one step of rewrite. RunReclaim and Defragment take turns, because otherwise either of them
// could use up the space that the other has just freed, which would make the other give up.
func (m *Manager) rewriteOne(ctx context.Context, share float64, limit func(int)) (rewrote bool, err error) {
	select {
	case m.rewriting <- struct{}{}:
		defer func() { <-m.rewriting }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	rewrote, err = m.cfg.Member.Log().Reclaim(ctx, share, limit)
	if errors.Is(err, vfs.ErrNoSpace) && m.oldFiles {
		if err := m.deleteOldFiles(ctx); err != nil {
			return false, err
		}
		m.oldFiles = false
		rewrote, err = m.cfg.Member.Log().Reclaim(ctx, share, limit)
	}
	m.oldFiles = m.oldFiles || rewrote
	return rewrote, err
}

// deleteOldFiles deletes the segments that were rewritten, unless a client still reads them.
func (m *Manager) deleteOldFiles(ctx context.Context) error {
	if err := m.cfg.KV.AwaitHashes(ctx); err != nil {
		return err
	}
	return m.cfg.Checkpoints.Take(ctx, 1)
}

// Defragment rewrites all segments with dead records now. Reads and writes continue.
func (m *Manager) Defragment(ctx context.Context) error {
	start, before := m.cfg.Clock.Now(), m.cfg.Member.Log().Stats()
	path := zap.String("path", filepath.Dir(m.cfg.Dir))
	m.cfg.Logger.Info("starting defragment")
	m.cfg.Logger.Info("defragmenting", append([]zap.Field{path}, Sizes(before)...)...)
	m.cfg.Metrics.Defragmenting(true)
	defer m.cfg.Metrics.Defragmenting(false)
	if err := m.cfg.Compactor.Await(ctx); err != nil {
		return err
	}
	err := m.defragment(ctx)
	if errors.Is(err, vfs.ErrNoSpace) {
		err = m.defragment(ctx) // the first pass has freed some space
	}
	if err != nil {
		return err
	}
	took, after := m.cfg.Clock.Now().Sub(start), m.cfg.Member.Log().Stats()
	m.measureLog()
	m.cfg.Metrics.DefragDone(took)
	m.cfg.Logger.Info("finished defragmenting directory", append(Sizes(after), path,
		zap.Int64("current-db-size-bytes-diff", after.Bytes-before.Bytes),
		zap.Int64("current-db-size-in-use-bytes-diff", after.LiveBytes-before.LiveBytes), zap.Duration("took", took))...)
	m.cfg.Logger.Info("finished defragment")
	return nil
}

// defragment rewrites all segments with dead records and deletes the old files. On a full disk it
// does what is possible before it returns vfs.ErrNoSpace.
func (m *Manager) defragment(ctx context.Context) error {
	var rotated error
	if err := m.cfg.Member.OnApply(ctx, func() { rotated = m.cfg.Member.Log().Rotate() }); err != nil {
		return err
	}
	if errors.Is(rotated, revlog.ErrRetired) {
		rotated = nil
	}
	if rotated != nil && !errors.Is(rotated, vfs.ErrNoSpace) {
		return rotated
	}
	limit := m.limiterWhileWritten(defragBytesPerS)
	_, err := m.rewrite(ctx, func() (float64, func(int)) { return anyDeadShare, limit })
	if err != nil && !errors.Is(err, vfs.ErrNoSpace) {
		return err
	}
	if rotated != nil || err != nil {
		return errors.Join(rotated, err, m.deleteOldFiles(ctx))
	}
	return m.cfg.Checkpoints.Take(ctx, 1) // a file is deleted when no checkpoint needs it
}

// Sizes returns the log fields for the size of the revision log, with the names that etcd has for
// the size of its database.
func Sizes(st revlog.Stats) []zap.Field {
	return []zap.Field{
		zap.Int64("current-db-size-bytes", st.Bytes),
		zap.String("current-db-size", humanize.Bytes(uint64(st.Bytes))),
		zap.Int64("current-db-size-in-use-bytes", st.LiveBytes),
		zap.String("current-db-size-in-use", humanize.Bytes(uint64(st.LiveBytes))),
	}
}

// Limiter returns a function that background work calls with the number of bytes it has processed. The function
// pauses the work to keep its rate below bytesPerS. On a disk that is slower than that, each pause is as long
// as the work that preceded it.
func (m *Manager) Limiter(bytesPerS int) func(int) {
	owed, resumed := 0, m.cfg.Clock.Now()
	return func(n int) {
		owed += n
		if owed < limiterBytes {
			return
		}
		worked := min(m.cfg.Clock.Now().Sub(resumed), maxLimiterPause)
		m.cfg.Life.Sleep(m.cfg.Life.Context(), max(worked, time.Duration(owed)*time.Second/time.Duration(bytesPerS)-worked))
		owed, resumed = 0, m.cfg.Clock.Now()
	}
}

// limiterWhileWritten is Limiter for work that a client waits for. Without writes there are no
// pauses.
func (m *Manager) limiterWhileWritten(bytesPerS int) func(int) {
	limit := m.Limiter(bytesPerS)
	w := writes{seen: m.cfg.Member.Applied(), last: m.cfg.Clock.Now().Add(-limiterIdle)}
	return func(n int) {
		if w.goOn(m.cfg.Clock.Now(), m.cfg.Member.Applied()) {
			limit(n)
		}
	}
}

// writes detects write activity in the cluster by watching the applied index. Watching this member's requests
// would not be enough, because clients may be connected to other members.
type writes struct {
	seen base.Index
	last time.Time // when the applied index last changed
}

func (w *writes) goOn(now time.Time, applied base.Index) bool {
	if applied != w.seen {
		w.seen, w.last = applied, now
	}
	return now.Sub(w.last) < limiterIdle
}
