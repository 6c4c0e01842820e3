package scheduler

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"keelson/internal/ops/backup"
)

const (
	// beatPause is the time between two heartbeats. It leaves time for an attempt that hangs, or for a change of the
	// leader, within backup.HeartbeatInterval.
	beatPause = backup.HeartbeatInterval / 2
	// beatRetryPause is the time between two attempts after a failure. It does not grow, because a cluster whose
	// heartbeat stops is taken for dead.
	beatRetryPause = 2 * time.Second
	// takeoverGrace is how long the heartbeat waits for a takeover. Most takeovers are faster, so a copy of a cluster
	// normally starts its own generation without having written to the original's.
	takeoverGrace = 2 * time.Second
	// An attempt may take twice as long as the previous one, within these limits. That abandons a request that hangs,
	// but still works with a store that is always slow.
	minBeatTimeout = 15 * time.Second
	maxBeatTimeout = 5 * time.Minute
	// beatReminder is how often the log repeats that the heartbeat fails.
	beatReminder = time.Minute
)

// beater rewrites the heartbeat while this member is on duty. It has a goroutine of its own, because the chain's loop
// can spend minutes on a listing, an upload or a pause after a failure.
type beater struct {
	*Manager
	since    time.Time      // when this member came on duty, or zero if it is not on duty
	tried    time.Time      // when the last attempt started
	pause    time.Duration  // the time from then until the next attempt
	took     time.Duration  // how long the last attempt took
	writer   *backup.Writer // the writer of the last attempt, or nil if it had none
	reminded time.Time      // when the log last reported a failure
}

// round stores a heartbeat if one is due. It asks no other member, so that an overloaded cluster still shows that it
// is alive. A leader that is cut off steps down by itself.
func (b *beater) round(ctx context.Context) {
	id, now := b.cfg.Generation.Current().ID, b.cfg.Clock.Now()
	if id == 0 || !b.cfg.OnDuty() {
		*b = beater{Manager: b.Manager}
		b.update(func() { b.mu.beatErr = nil })
		return
	}
	if b.since.IsZero() {
		b.since = now
	}
	var writer *backup.Writer
	var current time.Time
	b.update(func() {
		if b.mu.confirmed == id {
			writer, current = b.mu.writer, b.mu.current
		}
	})
	if writer == nil && !b.elapsed(b.since, takeoverGrace) {
		return
	}
	tookOver := writer != nil && writer != b.writer
	if !tookOver && !b.elapsed(b.tried, b.pause) {
		return
	}

	attempt, cancel := b.withTimeout(ctx, min(max(2*b.took, minBeatTimeout), maxBeatTimeout))
	defer cancel()
	var err error
	if writer != nil {
		err = writer.Heartbeat(attempt, current)
	} else {
		err = b.repo.KeepAlive(attempt, id)
	}
	if ctx.Err() != nil {
		return
	}
	b.tried, b.took, b.writer = now, b.cfg.Clock.Now().Sub(now), writer
	if err != nil && attempt.Err() != nil {
		err = fmt.Errorf("the store did not respond within %v", b.took.Round(time.Second))
	}
	b.note(err)
}

// note records the result of an attempt, and chooses the time of the next one.
func (b *beater) note(err error) {
	b.pause = beatPause
	if err != nil {
		b.pause = beatRetryPause
	}
	if errors.Is(err, backup.ErrGone) || errors.Is(err, backup.ErrRewound) {
		// The chain's loop reports a generation that has disappeared, adds a new one, or leaves one that has expired.
		if b.writer != nil {
			b.inspectSoon()
		}
		err = nil
	}
	b.update(func() { b.mu.beatErr = err })
	if b.counted("heartbeat", err) != nil && b.elapsed(b.reminded, beatReminder) {
		b.reminded = b.cfg.Clock.Now()
		b.cfg.Logger.Warn("cannot store the heartbeat of the backups; trying again",
			zap.Stringer("repository", b.repo), zap.Error(err), zap.Duration("after", beatRetryPause))
	}
}
