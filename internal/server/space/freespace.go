package space

import (
	"context"
	"math"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
)

// If a committed entry does not fit in the revision log, the member must stop. On an almost full disk, the
// size of each entry is therefore estimated before it enters the raft log (see replica.SpaceReporter). A delete
// of many keys needs the most space, because the request is short but each key needs a tombstone. Such a
// delete is rejected before it is proposed. Smaller deletes are allowed, because they help to clear a full
// disk.

const (
	// plentyBytes of free space is enough for all entries that may be in progress, and for
	// tombstones of 30 million keys.
	plentyBytes = 4 << 30
	// lookEvery is how often the free space is read when there is plenty. Otherwise it is read
	// after each batch.
	lookEvery = 100 * time.Millisecond
	// tombstoneBytes is the size of the tombstone of an average key in the revision log.
	tombstoneBytes = 128
	// recordBytes is the size of a record without key and value.
	recordBytes = 128
)

// look updates the measurement of free disk space, unless there is plenty and the measurement is recent.
func (m *Manager) look(now time.Time) {
	if m.free.Load() >= plentyBytes && now.Sub(m.lookedAt) < lookEvery {
		return
	}
	m.lookedAt = now
	m.measureDisk()
}

// Measure updates the sizes and the free space after a checkpoint or after a snapshot is installed. A member whose
// next entry does not fit applies nothing, so it can only notice freed space when it takes a checkpoint.
func (m *Manager) Measure() {
	m.measureLog()
	m.measureDisk()
}

func (m *Manager) measureDisk() {
	before := m.free.Load()
	free, err := m.cfg.FS.FreeBytes(m.cfg.Dir)
	if err != nil {
		// The free space is unknown, so assume that there is enough. Writes to the logs will still report a full
		// disk.
		free = math.MaxInt64
	}
	for !m.free.CompareAndSwap(before, free) { // if two readings race, keep the lower one
		before = m.free.Load()
		free = min(free, before)
	}
}

// FreeSpace returns how many bytes the entries in progress may use. Because weights are estimates, this is half of
// the space that the revision log is sure to have. The plenty result is true if there is more space than the
// entries could need.
func (m *Manager) FreeSpace() (bytes int64, plenty bool) {
	bytes, full := m.cfg.Member.Log().FreeSpace()
	free := m.free.Load()
	switch {
	case full:
		free = 0
	case free >= plentyBytes:
		return math.MaxInt64, true
	}
	return (bytes + free/2) / 2, false
}

// Weight estimates how many bytes the request in an entry needs in the revision log.
func (m *Manager) Weight(data []byte) int64 {
	req, err := wire.ParseRaftRequest(data)
	if err != nil {
		return 0 // Apply returns the error
	}
	rules, bytes := state.RulesOf(req.Kind), int64(0)
	if rules.Stores {
		bytes = int64(len(data)) + recordBytes
	}
	if rules.Deletes != nil {
		bytes += m.tombstones(rules.Deletes(req.Body)...) * tombstoneBytes
	}
	return bytes
}

// tombstones returns the number of keys that are currently in the ranges.
func (m *Manager) tombstones(ranges ...base.KeyRange) (keys int64) {
	v := m.cfg.KV.View()
	defer v.Release()
	for _, r := range ranges {
		n, err := v.Range(context.Background(), mvcc.RangeOptions{KeyRange: r, CountOnly: true})
		if err == nil { // otherwise the request fails when it is applied
			keys += n.Count
		}
	}
	return keys
}

// DeletesFit returns errs.ErrNoSpace if the tombstones for the ranges do not fit on the disk.
func (m *Manager) DeletesFit(ranges ...base.KeyRange) error {
	capacity, plenty := m.FreeSpace()
	if plenty || len(ranges) == 0 || len(ranges) == 1 && ranges[0].IsSingle() {
		return nil
	}
	keys := m.tombstones(ranges...)
	if keys <= 1 || keys*tombstoneBytes <= capacity {
		return nil
	}
	now, last := m.cfg.Clock.Now().UnixNano(), m.rejectedDelete.Load()
	if now-last < int64(fullDiskPause) || !m.rejectedDelete.CompareAndSwap(last, now) {
		return errs.ErrNoSpace
	}
	m.cfg.Logger.Warn(
		"rejected a large delete because the disk has no space for its tombstones; "+
			"delete fewer keys at a time, then compact",
		zap.Int64("keys", keys),
		zap.Int64("at-most", capacity/tombstoneBytes),
	)
	return errs.ErrNoSpace
}

// TxnFits is DeletesFit for a transaction.
func (m *Manager) TxnFits(r *wire.TxnRequest) error {
	if _, plenty := m.FreeSpace(); plenty {
		return nil
	}
	return m.DeletesFit(state.DeletedBy(r)...)
}
