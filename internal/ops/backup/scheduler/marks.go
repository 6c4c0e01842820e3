package scheduler

import (
	"slices"
	"sync"
	"time"

	"keelson/internal/ops/backup"
)

// maxMarks limits the marks in memory. At the limit every second mark is dropped, which makes restores by time
// coarser but not wrong.
const maxMarks = 20_000

// maxNotePause is the longest time between two notes of a member that is running normally.
const maxNotePause = 3 * tick

// marks dates the revisions that have not been saved yet. The marks are ordered by revision, whatever the clock does.
type marks struct {
	mu      sync.Mutex
	all     []mark
	last    int64     // the last revision that was noted
	noted   time.Time // the time of the last note
	current time.Time // the last time at which the cluster was known to be at the last revision; may be zero
}

// mark is a backup.Mark with monotonic clock readings.
type mark struct {
	revision, previous int64
	after, time        time.Time
}

// note records that the store had reached a revision at the given time. If upToDate is set, the member has no reason
// to think that the cluster is further.
func (m *marks) note(revision int64, at time.Time, upToDate bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if revision > m.last {
		if len(m.all) >= maxMarks {
			m.thin()
		}
		m.all, m.last = append(m.all, mark{revision, m.last, m.current, at}), revision
	}
	// A process that was paused has not yet noticed that it is behind.
	if upToDate && revision == m.last && (m.noted.IsZero() || at.Sub(m.noted) <= maxNotePause) {
		m.current = at
	}
	m.noted = at
}

// thin joins each pair of marks into one.
func (m *marks) thin() {
	for i := range maxMarks / 2 {
		joined := m.all[2*i+1]
		joined.previous, joined.after = m.all[2*i].previous, m.all[2*i].after
		m.all[i] = joined
	}
	m.all = m.all[:maxMarks/2]
}

// dropThrough forgets the marks up to and including a revision.
func (m *marks) dropThrough(revision int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all = slices.DeleteFunc(m.all, func(k mark) bool { return k.revision <= revision })
}

// list returns all marks.
func (m *marks) list() []backup.Mark {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := make([]backup.Mark, len(m.all))
	for i, k := range m.all {
		list[i] = backup.Mark{Revision: k.revision, Previous: k.previous, Time: backup.MillisOf(k.time)}
		if !k.after.IsZero() {
			list[i].After = backup.MillisOf(k.after)
		}
	}
	return list
}

// firstAfter returns when the store was first seen beyond a revision, if it has been.
func (m *marks) firstAfter(revision int64) (at time.Time, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := slices.IndexFunc(m.all, func(k mark) bool { return k.revision > revision })
	if i < 0 {
		return time.Time{}, false
	}
	return m.all[i].time, true
}
