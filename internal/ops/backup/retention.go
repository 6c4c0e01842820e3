package backup

import (
	"cmp"
	"context"
	"path"
	"slices"
	"time"
)

// Retention says which backups are kept. The newest base of a generation is always kept.
type Retention struct {
	Period time.Duration // every moment that is not older than this can be restored
	Keep   int           // the number of older bases that are kept too, at most one per day
	// Interval is the longest scheduled time between two bases, and must be positive. The time between two bases
	// never counts for more than this, so a clock that jumps ages the backups by at most one base.
	Interval time.Duration
}

// minSilence is how long an ancestor must have been silent before its backups expire, however short the retention
// period is. It is many times HeartbeatInterval, so a running cluster is never taken for a replaced one.
const minSilence = time.Hour

// Removed counts what Expire has deleted.
type Removed struct{ Bases, Logs int }

// Expire deletes the backups that the retention policy no longer covers: in the Writer's generation, and in those of
// its ancestors that have been silent since this generation began, once that is longer ago than the retention period.
//
// It does not read a clock, deletes only authenticated files, and first reads the base that the remaining log files
// depend on. If some deletions fail, it continues with the others and returns the first error.
func (w *Writer) Expire(ctx context.Context) (Removed, error) {
	var removed Removed
	c, err := w.repo.Catalog(ctx)
	if err != nil {
		return removed, err
	}
	lineage := c.lineage(w.id)
	if len(lineage) == 0 || lineage[0].Description == nil {
		return removed, ErrGone
	}
	g := lineage[0]
	horizon := w.retention.horizon(g)
	if horizon == nil {
		return removed, nil
	}
	quota := w.retention.Keep
	kept := keepBases(g, horizon, &quota)
	err = w.expireOwn(ctx, g, horizon, kept, &removed)
	if g.NewestBase().Age < max(w.retention.Period, minSilence) {
		return removed, err
	}
	for i, ancestor := range lineage[1:] {
		newest := ancestor.NewestBase()
		if newest != nil && ancestor.silentSince(lineage[i]) {
			kept := keepBases(ancestor, newest, &quota)
			err = cmp.Or(err, w.expireAncestor(ctx, ancestor, g.NewestBase(), kept, &removed))
		}
	}
	return removed, err
}

// horizon returns the newest base that is at least as old as the retention period, or nil if there is none. Nothing
// before that base is needed. Only bases on a chain qualify, because the later log files must link to the result.
func (r Retention) horizon(g *Generation) *Base {
	onChain := map[Position]bool{}
	for _, c := range g.Chains {
		for _, b := range c.Bases {
			onChain[b.Position] = true
		}
	}
	for _, b := range slices.Backward(g.Bases) {
		if onChain[b.Position] && g.NewestBase().Age-b.Age >= r.Period {
			return b
		}
	}
	return nil
}

// keepBases returns the horizon, the bases after it, and one base per day from before it while the quota lasts.
func keepBases(g *Generation, horizon *Base, quota *int) []*Base {
	day := func(b *Base) time.Time { return b.Taken.Time().Truncate(24 * time.Hour) }
	first := slices.Index(g.Bases, horizon)
	kept := slices.Clone(g.Bases[first:])
	for i := first - 1; i >= 0 && *quota > 0; i-- {
		if !day(g.Bases[i]).Equal(day(g.Bases[i+1])) {
			kept = slices.Insert(kept, 0, g.Bases[i])
			*quota--
		}
	}
	return kept
}

// expireOwn applies the policy to the Writer's generation.
func (w *Writer) expireOwn(ctx context.Context, g *Generation, horizon *Base, kept []*Base, removed *Removed) error {
	bases := slices.DeleteFunc(slices.Clone(g.Bases), func(b *Base) bool { return slices.Contains(kept, b) })
	logs := slices.DeleteFunc(slices.Clone(g.Logs), func(l *Log) bool { return l.To.Index > horizon.Position.Index })
	for _, b := range g.incomplete {
		if b.Position.Index < horizon.Position.Index || b.Complete && b.Age < horizon.Age {
			bases = append(bases, b)
		}
	}
	if len(bases) == 0 && len(logs) == 0 && g.Err() == nil {
		return nil
	}
	if err := w.repo.readSnapshot(ctx, horizon, nil); err != nil {
		return err
	}
	// The heartbeat changes first, so that an interrupted deletion does not look like lost files.
	err := w.updateHeartbeat(ctx, func(h *Heartbeat) {
		if h.LogSince.Index != 0 && h.LogSince.Index < horizon.Position.Index {
			h.LogSince = horizon.Position
		}
		h.Bases = slices.DeleteFunc(h.Bases, func(name string) bool {
			dir := path.Join(g.ID.String(), baseDir, name)
			isOld := claimedIndex(path.Join(dir, manifestName)) <= horizon.Position.Index
			return isOld && !slices.ContainsFunc(kept, func(b *Base) bool { return b.Name == dir })
		})
	})
	if err != nil {
		return err
	}
	return w.remove(ctx, bases, logs, removed)
}

// expireAncestor deletes an ancestor's log files and the bases that are not kept. The base own, which is from the
// Writer's generation, must be intact.
func (w *Writer) expireAncestor(ctx context.Context, g *Generation, own *Base, kept []*Base, removed *Removed) error {
	bases := slices.DeleteFunc(slices.Concat(g.Bases, g.incomplete), func(b *Base) bool {
		return slices.Contains(kept, b)
	})
	if len(bases) == 0 && len(g.Logs) == 0 {
		return nil
	}
	if err := w.repo.readSnapshot(ctx, own, nil); err != nil {
		return err
	}
	newest := g.NewestBase().Position
	h := Heartbeat{Count: g.Progress().Heartbeats, Tip: newest, Current: newest.Time, Expired: true}
	for _, b := range kept {
		h.addBase(b)
	}
	if err := w.repo.putHeader(ctx, path.Join(g.ID.String(), heartbeatName), h); err != nil {
		return err
	}
	return w.remove(ctx, bases, g.Logs, removed)
}

// remove deletes as many of the files as it can, and returns the first error. Some stores refuse to delete an
// object until its lock expires.
func (w *Writer) remove(ctx context.Context, bases []*Base, logs []*Log, removed *Removed) error {
	var first error
	for i := 0; i < len(logs) && ctx.Err() == nil; i++ {
		err := w.repo.store.Delete(ctx, logs[i].Name)
		if err == nil {
			removed.Logs++
		}
		first = cmp.Or(first, err)
	}
	for i := 0; i < len(bases) && ctx.Err() == nil; i++ {
		err := w.deleteBase(ctx, bases[i])
		if err == nil {
			removed.Bases++
		}
		first = cmp.Or(first, err)
	}
	return cmp.Or(first, context.Cause(ctx))
}
