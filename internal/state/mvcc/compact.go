package mvcc

import (
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/storage/revlog"
)

// compaction holds the state of physical compaction. For a diagram of the whole process, see
// docs/internals/flow-compaction.md.
//
// A compaction at revision C keeps everything above C. At or below C, it keeps the newest version of each
// key, provided that this version is a put or a tombstone written at exactly C.
//
// Let C0 be the revision of the previous compaction. A version that must be removed was superseded by a
// newer version at or below C. If the newer version were at or below C0, the previous compaction would
// already have removed the older version. It is therefore enough to visit the records in [C0, C], in revision
// order and without their values (revlog.MetaWalk). Visiting a record removes its predecessors, and also the
// record itself if it is a tombstone below C. C0 is included because of the tombstones kept at exactly C0.
//
// Two simpler designs were rejected. A walk over the whole index, as in etcd, costs the same
// for ten changed keys as for ten million. Compacting a key at C as soon as one of its records
// is visited would block the applier if the key had a million versions. When records are visited one
// by one, each visit rarely removes more than one other record.
//
// # Dead records
//
// Every version that the index drops is marked dead in the log. The log's manifest stores these
// marks, so Open finds exactly the versions that the index had at the checkpoint, regardless of the order
// in which Reclaim removes dead records from disk. Using a rule instead of marks would be wrong: if the
// last tombstone of a key were reclaimed before the puts that precede it, the key would reappear.
//
// An unfinished compaction can therefore start over after a restart. The dead versions of a key are
// older than all of its other versions, so it is harmless to visit a record twice or to miss a record
// that has been reclaimed.
type compaction struct {
	queue   []scheduled // accepted but unfinished compactions, in ascending order; the first is in progress
	started bool        // whether work on queue[0] has begun
	walk    *revlog.MetaWalk
	// seen and died count the records that the current compaction has visited and removed, respectively.
	seen, died int64
	removed    int64 // records removed by all compactions
}

// scheduled is an accepted compaction whose physical part is not finished.
type scheduled struct {
	at   int64
	prev int64 // the previous compaction, or NeverCompacted
	hash bool  // whether to compute the hash, which requires that all records it covers still exist
}

// Compact makes revisions below rev unreadable, starting with the next Publish. CompactStep removes
// them later. Compact returns errs.ErrCompacted unless rev is above the last compaction (a first
// compaction at revision 0 is accepted), and errs.ErrFutureRev if rev is above the current revision.
func (s *Store) Compact(rev int64) error {
	s.mustBeBetweenTxs("Compact")
	if rev <= s.compactRev {
		return errs.ErrCompacted
	}
	if rev > s.rev {
		return errs.ErrFutureRev
	}
	s.schedule(scheduled{at: rev, prev: s.compactRev, hash: true})
	return nil
}

func (s *Store) schedule(c scheduled) {
	s.compaction.queue = append(s.compaction.queue, c)
	s.compactRev = c.at
	s.dirty = true
}

// CompactionPending reports whether CompactStep has work to do.
func (s *Store) CompactionPending() bool { return len(s.compaction.queue) > 0 }

// RemovedByCompaction returns the number of records that compactions have removed since Open.
// Only the applier may call it.
func (s *Store) RemovedByCompaction() int64 { return s.compaction.removed }

// FinishedCompaction returns the last compaction whose physical part is finished, or
// NeverCompacted. Only the applier may call it.
func (s *Store) FinishedCompaction() int64 { return s.finished }

// CompactStep does part of the physical work of a compaction and reports whether any work is left. It visits
// at most maxRecords records, which take about a microsecond each. The applier calls it between batches, after
// Publish. Any error is a storage error (*revlog.CorruptError) and leaves the compaction unfinished.
func (s *Store) CompactStep(maxRecords int) (more bool, err error) {
	s.mustBeBetweenBatches("CompactStep")
	if s.dirty {
		s.installView()
	}
	c := &s.compaction
	if len(c.queue) == 0 {
		return false, nil
	}
	if !c.started {
		s.beginCompaction()
	}
	done, err := s.compactSlice(c.queue[0].at, max(maxRecords, 1))
	if err != nil {
		return true, err
	}
	if done {
		s.finishCompaction()
	}
	return len(c.queue) > 0, nil
}

// beginCompaction starts the walk, and starts hashing the state as it is before any record is removed.
func (s *Store) beginCompaction() {
	c := &s.compaction
	job := c.queue[0]
	c.started = true
	c.walk = s.log.WalkMetas(base.Revision{Main: max(s.finished, 0)}, base.Revision{Main: job.at + 1})
	c.seen, c.died = 0, 0
	if job.hash && s.hashable() {
		s.hashes.Load().submit(s.View(), job)
	}
}

// firstsPerRecord is how many records that supersede nothing count as one toward a step's limit. They
// are cheap because they need no index lookup.
const firstsPerRecord = 16

// compactSlice visits the next records and compacts their keys at the given revision. The walk reads
// the published view while the tree changes. Versions that have already been removed are ignored; see
// Tree.Compact.
func (s *Store) compactSlice(at int64, maxRecords int) (done bool, err error) {
	c := &s.compaction
	visited, firsts := 0, 0
	done, err = c.walk.Slice(s.view.Load().log, func(m *revlog.Meta) bool {
		if m.Prev.IsZero() && !m.Tombstone {
			firsts++
		} else {
			visited++
			s.compactBelow(m, at)
		}
		return visited+firsts/firstsPerRecord < maxRecords
	})
	c.seen += int64(visited + firsts)
	return done, err
}

// compactBelow removes the versions that the record superseded, and the record itself if it is a tombstone
// below the compaction revision. To the index, both cases are a compaction of one key at a lower revision.
func (s *Store) compactBelow(m *revlog.Meta, at int64) {
	upTo := m.Rev.Main
	if m.Tombstone && upTo < at {
		upTo++
	}
	s.tree.Compact(m.Key, upTo, s.dead)
}

// died marks a version as dead in the log after the index has dropped it.
func (s *Store) died(rev base.Revision) {
	s.compaction.died++
	s.compaction.removed++
	s.log.MarkDead(rev)
}

// finishCompaction publishes the pruned index.
func (s *Store) finishCompaction() {
	c := &s.compaction
	c.walk = nil
	s.finished = c.queue[0].at
	c.queue = c.queue[1:]
	c.started = false
	s.installView()
	s.cfg.Logger.Debug("finished removing compacted revisions from the index",
		zap.Int64("compact-revision", s.finished),
		zap.Int64("records-visited", c.seen),
		zap.Int64("records-removed", c.died))
}
