package scheduler

import (
	"context"
	"hash/crc32"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/ops/backup"
)

const (
	// recheckPause is the time between two rounds of rechecking.
	recheckPause = time.Minute
	// maxRounds is the number of rounds over which the files of a large repository are spread, so that each file is
	// read a little more often than once a day.
	maxRounds = 1024
	// A small repository is read more often, as long as a round reads no more than this on average.
	roundFiles = 16
	roundBytes = 256 << 10
	// searchPause is the time between two searches for later generations, which list the whole repository.
	searchPause = 5 * time.Minute
)

// rechecker reads the stored files again, because a listing does not show damage inside a file.
type rechecker struct {
	*Manager
	count    uint32                 // selects the files of the next round
	rounds   uint32                 // a power of two, so that changing it does not starve any file
	seen     map[backup.Object]bool // the files of the last round, or nil if there was none
	searched time.Time              // when the last search for later generations succeeded
}

func newRechecker(m *Manager) *rechecker {
	// Starting from the time keeps a member that restarts often from always reading the same files.
	return &rechecker{Manager: m, count: uint32(m.cfg.Clock.Now().Unix() / 60), rounds: maxRounds}
}

// round reads the files that are new, and the share of the others whose turn it is.
func (r *rechecker) round(ctx context.Context) {
	r.count++
	id := r.cfg.Generation.Current().ID
	if id == 0 || !r.cfg.OnDuty() {
		r.seen, r.searched = nil, time.Time{}
		return
	}
	if r.elapsed(r.searched, searchPause) {
		_, err := r.findLater(ctx, id)
		if r.counted("list", err) == nil {
			r.searched = r.cfg.Clock.Now()
		}
	}
	seen := map[backup.Object]bool{}
	var bytes int64
	_, err := r.repo.Recheck(ctx, id, func(o backup.Object) bool {
		seen[o] = true
		bytes += o.Bytes
		isNew := r.seen != nil && !r.seen[o]
		return isNew || crc32.ChecksumIEEE([]byte(o.Name))%r.rounds == r.count%r.rounds
	})
	if ctx.Err() != nil {
		return
	}
	r.update(func() { r.mu.recheckErr = err })
	if r.counted("recheck", err) != nil {
		return
	}
	r.seen, r.rounds = seen, 1
	for r.rounds < maxRounds && max(int64(len(seen))/roundFiles, bytes/roundBytes) >= int64(r.rounds) {
		r.rounds *= 2
	}
}

// findLater returns the generations that came after the cluster's own, and counts them for the metrics. They never
// stop this member, because they may come from a drill, and because the repository is not trusted.
func (m *Manager) findLater(ctx context.Context, id base.GenerationID) ([]base.GenerationID, error) {
	later, err := m.repo.LaterGenerations(ctx, id)
	if err != nil {
		return nil, err
	}
	var before int
	m.update(func() { before, m.mu.figures.LaterGenerations = m.mu.figures.LaterGenerations, len(later) })
	if len(later) > before {
		m.cfg.Logger.Warn("the backup repository has a later generation, so another cluster may be running in place of "+
			"this one; see `etcdctl backup status`", zap.Stringer("repository", m.repo), zap.Stringer("generation", id),
			zap.Stringers("later-generations", later[:min(len(later), maxListed)]))
	}
	return later, nil
}
