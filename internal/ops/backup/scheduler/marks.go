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

// marks dates the revisions that have not been saved yet. The marks are ordered by revision, whatever the clock does.
type marks struct {
	mu   sync.Mutex
	all  []mark
	last int64 // the last revision that was noted
}

type mark struct {
	revision int64
	time     time.Time
}

// note records that the store had reached a revision at the given time.
func (m *marks) note(revision int64, at time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if revision <= m.last {
		return
	}
	if len(m.all) >= maxMarks {
		for i := range maxMarks / 2 {
			m.all[i] = m.all[2*i]
		}
		m.all = m.all[:maxMarks/2]
	}
	m.all, m.last = append(m.all, mark{revision, at}), revision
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
		list[i] = backup.Mark{Revision: k.revision, Time: backup.MillisOf(k.time)}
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
