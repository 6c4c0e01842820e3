package scheduler

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/robfig/cron/v3"
	"go.uber.org/zap"

	"keelson/internal/base/lifecycle"
	"keelson/internal/ops/backup"
	"keelson/internal/server/hashcheck"
	"keelson/internal/state/transfer"
)

// cleanupPause is the time between two cleanups.
const cleanupPause = time.Hour

// result is what BackupNow waits for: a new base, or an error.
type result struct {
	base *backup.Base
	err  error
}

// request is a call of BackupNow.
type request struct {
	done       chan<- result
	acceptLoss bool
}

func notifyAll(asked []request, r result) {
	for _, one := range asked {
		one.done <- r
	}
}

func acceptsLoss(asked []request) bool {
	return slices.ContainsFunc(asked, func(r request) bool { return r.acceptLoss })
}

// lossAccepted reports whether a waiting request gives up the backups that are missing.
func (m *Manager) lossAccepted() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return acceptsLoss(m.mu.waiting)
}

func (m *Manager) baseRequested() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.mu.waiting) > 0
}

// takeRequests returns the callers that are waiting for a base. The caller must notify them.
func (m *Manager) takeRequests() []request {
	m.mu.Lock()
	defer m.mu.Unlock()
	asked := m.mu.waiting
	m.mu.waiting = nil
	return asked
}

// task is work that runs while the log continues.
type task struct {
	cancel context.CancelFunc
	done   chan struct{}
	finish func() // records the result on the chain's goroutine, after done is closed
}

// startTask calls run on another goroutine. The function that run returns becomes the task's finish function.
func (d *duty) startTask(ctx context.Context, run func(context.Context) (finish func())) {
	ctx, cancel := context.WithCancel(ctx)
	t := &task{cancel: cancel, done: make(chan struct{})}
	d.task = t
	go func() {
		t.finish = run(ctx)
		cancel()
		close(t.done)
		lifecycle.Signal(d.wake)
	}()
}

// collect records the result of the task if it has ended.
func (d *duty) collect() {
	if d.task == nil {
		return
	}
	select {
	case <-d.task.done:
		d.awaitTask()
	default:
	}
}

// awaitTask waits for the task, if there is one, and records its result.
func (d *duty) awaitTask() {
	if t := d.task; t != nil {
		<-t.done
		d.task = nil
		t.finish()
	}
}

func (d *duty) abandonTask() {
	if d.task != nil {
		d.task.cancel()
		d.awaitTask()
	}
}

// LongestPause returns the longest time between two bases of a schedule, or 0 if the schedule never fires.
func LongestPause(s cron.Schedule, now time.Time) (longest time.Duration) {
	// A year covers months and weekdays, and the limit on steps covers a month of bases that are a minute apart.
	const period, steps = 366 * 24 * time.Hour, 50_000
	first := s.Next(now.UTC())
	for i, at := 0, first; i < steps && !at.IsZero() && at.Sub(first) < period; i++ {
		next := s.Next(at)
		longest = max(longest, next.Sub(at))
		at = next
	}
	return longest
}

// nextBase returns when the next base is due, given the time of the last one.
func (m *Manager) nextBase(last time.Time) time.Time {
	if m.cfg.Schedule != nil {
		return m.cfg.Schedule.Next(last.UTC())
	}
	return last.Add(m.cfg.Retention.Interval)
}

// baseDue reports whether a base should start now.
func (d *duty) baseDue() bool {
	now := d.cfg.Clock.Now()
	switch {
	case d.baseRequested():
		return true
	case d.baseRetry.waiting(now):
		return false
	case d.base == nil, d.offChain, d.cfg.LogInterval > 0 && !d.linked:
		return true
	}
	taken := d.base.Taken.Time()
	clockWentBack := d.nextBase(now).Before(taken) || now.Sub(d.baseSeen) > d.cfg.Retention.Interval+time.Minute
	return !now.Before(d.nextBase(taken)) || clockWentBack
}

// startBase starts a base of s. If the log is running, its tip must be at s. Unless there is an error, the base
// releases the view.
func (d *duty) startBase(ctx context.Context, s *snapshot) error {
	position, startsChain := d.tip, !d.linked
	if startsChain && d.cfg.LogInterval > 0 {
		if _, err := d.release(ctx, s.view.Revision()); err != nil {
			return err
		}
	}
	asked := d.takeRequests()
	d.startTask(ctx, func(ctx context.Context) func() {
		defer s.view.Release()
		var keys *backup.Digester
		var b *backup.Base
		members, err := d.compare(ctx, s.view.Revision())
		if err == nil && startsChain {
			keys, _, err = d.digestAll(ctx, s.view)
			position = d.position(s, keys)
		}
		if err == nil {
			b, err = d.writeBase(ctx, s, position, members)
		}
		if err == nil && acceptsLoss(asked) {
			err = d.acceptLoss(ctx)
		}
		if errors.Is(err, backup.ErrGone) {
			err = errVanished
		}
		if err != nil && ctx.Err() != nil {
			// The next duty takes the base, or tells the callers that another member is on duty.
			return func() { d.update(func() { d.mu.waiting = append(d.mu.waiting, asked...) }) }
		}
		return func() {
			d.finishBase(b, keys, err)
			if acceptsLoss(asked) || errors.Is(err, errVanished) {
				d.inspectSoon()
			}
			notifyAll(asked, result{b, err})
		}
	})
	return nil
}

// acceptLoss gives up the backups that are missing. It runs in a task.
func (d *duty) acceptLoss(ctx context.Context) error {
	if err := d.writer.AcceptLoss(ctx); err != nil {
		return d.counted("heartbeat", err)
	}
	d.cfg.Logger.Warn("the operator has accepted the loss of any missing backups", zap.Stringer("repository", d.repo))
	return nil
}

// finishBase records the result of a base. The keys are nil unless the base starts a chain.
func (d *duty) finishBase(b *backup.Base, keys *backup.Digester, err error) {
	if errors.Is(err, errVanished) {
		return // The next inspection reports this, and the error must not outlast the return of the backups.
	}
	d.update(func() { d.mu.baseErr = err })
	pause := d.baseRetry.note(d.cfg.Clock.Now(), err)
	if err != nil {
		d.wrongData = errors.Is(err, errWrongData)
		d.warn(err, pause)
		return
	}
	d.base, d.offChain, d.baseSeen = b, false, d.cfg.Clock.Now()
	d.cleaned = time.Time{}
	clear(d.stores[:])
	if keys != nil {
		d.tip, d.current = b.Position, b.Position.Time.Time()
		d.setOwn(known{d.generation, d.tip})
	}
	if keys != nil && d.cfg.LogInterval > 0 {
		d.linked, d.keys, d.keysRevision = true, keys, d.tip.Revision
	}
	d.publish()
}

var errWrongData = errors.New("this member's data differs from the majority's, so it is not backed up. " +
	"Compare the members with `etcdctl endpoint hashkv --cluster`, and replace this member")

// compare compares the members' data at a revision, and returns errWrongData if this member is in the minority.
func (m *Manager) compare(ctx context.Context, revision int64) (hashcheck.Agreement, error) {
	members, err := m.cfg.Hashes.CompareAt(ctx, revision)
	if err == nil && members.Minority {
		err = errWrongData
	}
	return members, m.counted("members", err)
}

// writeBase stores and verifies the whole state. It runs in a task.
func (d *duty) writeBase(
	ctx context.Context,
	s *snapshot,
	position backup.Position,
	members hashcheck.Agreement,
) (*backup.Base, error) {
	own, err := s.view.HashKV(ctx)
	if err != nil {
		return nil, d.counted("base", err)
	}
	info := backup.BaseInfo{
		Position: position, Taken: s.time, HashKV: own.Hash, EqualMembers: members.Equal, Members: members.Members,
	}
	state := &transfer.State{Checkpoint: s.checkpoint, Records: s.view.Records}
	b, err := d.writer.WriteBase(ctx, info, func(w io.Writer) error {
		return d.cfg.WriteDB(ctx, w, state)
	})
	if err != nil {
		return nil, d.counted("base", err)
	}
	took := d.cfg.Clock.Now().Sub(s.time)
	d.cfg.Logger.Info("backed up the whole state",
		zap.String("base", b.Name), zap.Int64("revision", position.Revision), zap.Int64("bytes", b.StoredBytes),
		zap.Int("equal-members", members.Equal), zap.Int("members", members.Members), zap.Duration("took", took))
	d.update(func() {
		d.mu.figures.Bytes += b.StoredBytes
		d.mu.figures.BaseTook = took
	})
	return b, nil
}

// startCleanup starts merging log files and removing old backups. A failure is not fatal, because some stores lock
// objects against deletion for a while. BackupStatus reports it.
func (d *duty) startCleanup(ctx context.Context) {
	d.cleaned = d.cfg.Clock.Now()
	d.startTask(ctx, func(ctx context.Context) func() {
		_, mergeErr := d.writer.Merge(ctx)
		removed, expireErr := d.writer.Expire(ctx)
		if removed != (backup.Removed{}) {
			d.cfg.Logger.Info("removed old backups", zap.Int("bases", removed.Bases), zap.Int("log-files", removed.Logs))
		}
		if ctx.Err() != nil {
			return func() {}
		}
		err := errors.Join(d.counted("merge", mergeErr), d.counted("delete", expireErr))
		if err != nil {
			d.cfg.Logger.Warn("cannot remove old backups; trying again each hour",
				zap.Stringer("repository", d.repo), zap.Error(err))
		}
		return func() { d.update(func() { d.mu.cleanupErr = err }) }
	})
}
