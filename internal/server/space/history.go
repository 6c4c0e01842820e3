package space

import (
	"context"
	"math"
	"sync"

	"go.uber.org/zap"

	"keelson/internal/storage/revlog"
)

// maxHistoryBytes is how much disk space compacted history may take while it waits to be backed up.
const maxHistoryBytes = 1 << 30

// history tracks the compacted history that is being kept.
type history struct {
	mu   sync.Mutex
	log  *revlog.Log // the log that holds the history, or nil if none is kept
	from int64       // the log has every change since this revision
}

// KeepHistory keeps all changes from the given revision onward, even compacted changes, until the next call. It
// returns the revision from which the history is complete, which is later than the given revision if some
// changes were already removed.
//
// The history is dropped when compacted changes take more than 1 GiB or a tenth of the free disk, or
// when the segments come near the quota: writes are more important.
func (m *Manager) KeepHistory(ctx context.Context, from int64) (complete int64, err error) {
	var kept int64
	err = m.cfg.Member.OnApply(ctx, func() { kept = m.keepHistory(from) })
	if err != nil {
		return 0, err
	}
	return kept, nil
}

// ResumeHistory starts keeping history. It must be called before the member starts, so that nothing is reclaimed
// first. The argument is the result of HistoryFrom at the checkpoint that the member starts from.
func (m *Manager) ResumeHistory(from int64) {
	if from > 0 {
		m.history.log, m.history.from = m.cfg.Member.Log(), from
	}
	m.keepHistory(0)
}

// HistoryFrom returns the revision from which all changes are kept, or 0 if no history is kept.
func (m *Manager) HistoryFrom() int64 {
	m.history.mu.Lock()
	defer m.history.mu.Unlock()
	if m.history.log != m.cfg.Member.Log() {
		return 0
	}
	return max(m.history.from, 1)
}

// Installed starts keeping the history of an installed snapshot if the previous state's history was being
// kept. It runs on the apply goroutine.
func (m *Manager) Installed() {
	m.history.mu.Lock()
	kept := m.history.log != nil
	m.history.mu.Unlock()
	if kept {
		m.keepHistory(0)
	}
}

func (m *Manager) keepHistory(from int64) int64 {
	h := &m.history
	h.mu.Lock()
	defer h.mu.Unlock()
	complete := m.cfg.KV.CompactRevision() + 1 // only what is compacted can be missing
	if log := m.cfg.Member.Log(); log != h.log {
		h.log = log // this is the first call, or the state was replaced, or the history was dropped
	} else {
		complete = min(complete, h.from)
	}
	h.from = max(complete, from)
	h.log.Hold(h.from)
	return h.from
}

// dropHistory drops the history if it takes too much space.
func (m *Manager) dropHistory() {
	h := &m.history
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.log == nil {
		return
	}
	bytes, limit := h.log.HeldBytes(), min(maxHistoryBytes, m.free.Load()/10)
	if bytes == 0 || bytes <= limit && crowding(m.used.Load(), m.cfg.Quota) == 0 {
		return
	}
	m.cfg.Logger.Info("compacted history is not kept any longer for the next backup: it takes too much space",
		zap.Int64("bytes", bytes), zap.Int64("most", limit), zap.Int64("from-revision", h.from))
	h.log.Hold(math.MaxInt64)
	h.log = nil
}

// HistoryBytes returns how many bytes are on disk only because of KeepHistory.
func (m *Manager) HistoryBytes() int64 {
	m.history.mu.Lock()
	defer m.history.mu.Unlock()
	if m.history.log == nil {
		return 0
	}
	return m.history.log.HeldBytes()
}
