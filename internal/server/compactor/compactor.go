package compactor

import (
	"context"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/mvcc"
)

// Defaults of Pace.Batch and Pace.Pause.
const (
	defaultSlice = 100 // records
	defaultPause = time.Millisecond
)

// Pace says how fast a compaction runs.
type Pace struct {
	// Batch is how many records a compaction visits between pauses, and Pause is the length of each pause. The
	// compaction may use smaller steps at the same rate. Zero selects the default.
	Batch int
	Pause time.Duration
}

// Config is the configuration of a Compactor.
type Config struct {
	KV *mvcc.Store
	Pace

	Clock   clock.Clock
	Life    *lifecycle.Group
	Logger  *zap.Logger
	Metrics Metrics
	// Nudge makes the apply goroutine call Step soon.
	Nudge func()
	// Finished is called on the apply goroutine when a compaction has ended.
	Finished func()
	// Sizes returns log fields that describe the key space's size on disk.
	Sizes func() []zap.Field
}

// Metrics receives a Compactor's measurements.
type Metrics interface {
	CompactionDone(keys int64, took time.Duration, at time.Time)
	CompactionSliceTook(d time.Duration) // writes wait for a slice
	CompactionIndexTook(d time.Duration) // the longest slice of a compaction
}

// Compactor runs compactions, one at a time.
type Compactor struct {
	cfg      Config
	slice    int
	pause    time.Duration
	underWay lifecycle.Gate
	due      chan struct{}
	finished atomic.Int64

	// Owned by the apply goroutine.
	began         time.Time // zero while there is nothing to do
	next          time.Time // when the next slice may begin
	longest       time.Duration
	removedBefore int64 // number of keys removed by earlier compactions
}

// New returns a Compactor. It continues a compaction that the last run did not complete.
func New(cfg Config) *Compactor {
	c := &Compactor{cfg: cfg, due: make(chan struct{}, 1)}
	c.slice, c.pause = pace(cfg.Batch, cfg.Pause)
	c.finished.Store(cfg.KV.FinishedCompaction())
	if cfg.KV.CompactionPending() {
		c.Begin()
	}
	return c
}

// pace converts the rate that the operator asked for into slices of about the default size. For example, 1000
// records per 10 ms becomes 100 records per 1 ms.
func pace(batch int, pause time.Duration) (int, time.Duration) {
	if batch <= 0 || pause <= 0 {
		return defaultSlice, defaultPause
	}
	parts := max(batch/defaultSlice, 1)
	return batch / parts, max(pause/time.Duration(parts), time.Microsecond)
}

// Begin is called on the apply goroutine when a compaction was accepted.
func (c *Compactor) Begin() {
	if c.began.IsZero() {
		c.began = c.cfg.Clock.Now()
	}
	c.underWay.Shut()
	lifecycle.Signal(c.due)
}

// Restart is called on the apply goroutine after the key space was replaced, which ends any compaction of the
// old key space.
func (c *Compactor) Restart() {
	c.began = time.Time{}
	c.removedBefore = c.cfg.KV.RemovedByCompaction()
	c.finished.Store(c.cfg.KV.FinishedCompaction())
	c.underWay.Open()
	if c.cfg.KV.CompactionPending() {
		c.Begin()
	}
}

// Finished returns the revision of the last completed compaction.
func (c *Compactor) Finished() int64 { return c.finished.Load() }

// UnderWay reports whether a compaction is being carried out.
func (c *Compactor) UnderWay() bool { return c.underWay.IsShut() }

// Await waits until no compaction is being carried out.
func (c *Compactor) Await(ctx context.Context) error { return c.cfg.Life.Await(ctx, &c.underWay) }

// AwaitFor is like Await but waits at most d. It reports whether no compaction is running.
func (c *Compactor) AwaitFor(ctx context.Context, d time.Duration) bool {
	return c.cfg.Life.AwaitFor(ctx, &c.underWay, d)
}

// Step is called on the apply goroutine between batches. It carries out a slice if one
// is due.
func (c *Compactor) Step() error {
	if c.began.IsZero() || c.cfg.Clock.Now().Before(c.next) {
		return nil
	}
	start := c.cfg.Clock.Now()
	more, err := c.cfg.KV.CompactStep(c.slice)
	now := c.cfg.Clock.Now()
	c.next = now.Add(c.pause)
	c.cfg.Metrics.CompactionSliceTook(now.Sub(start))
	c.longest = max(c.longest, now.Sub(start))
	if err != nil || more {
		return err
	}
	c.finish(now)
	return nil
}

func (c *Compactor) finish(now time.Time) {
	took, removed := now.Sub(c.began), c.cfg.KV.RemovedByCompaction()
	keys := max(removed-c.removedBefore, 0)
	c.cfg.Metrics.CompactionDone(keys, took, now)
	c.cfg.Metrics.CompactionIndexTook(c.longest)
	c.began, c.longest, c.removedBefore = time.Time{}, 0, removed
	c.cfg.Logger.Info(
		"finished scheduled compaction",
		append(c.cfg.Sizes(), zap.Int64("compact-revision", c.cfg.KV.CompactRevision()),
			zap.Duration("took", took), zap.Int64("number-of-keys-compacted", keys))...)
	c.finished.Store(c.cfg.KV.FinishedCompaction())
	c.underWay.Open()
	c.cfg.Finished()
}

// Run nudges the apply goroutine after each pause while a compaction is under way. It returns when Config.Life
// stops.
func (c *Compactor) Run() {
	for {
		select {
		case <-c.due:
		case <-c.cfg.Life.Done():
			return
		}
		t := c.cfg.Clock.NewTicker(c.pause)
		for c.UnderWay() {
			c.cfg.Nudge()
			select {
			case <-t.C():
			case <-c.cfg.Life.Done():
				t.Stop()
				return
			}
		}
		t.Stop()
	}
}
