package timeline

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"keelson/internal/base/decode"
)

const (
	// Step is the time between two calls of Note.
	Step = 200 * time.Millisecond
	// kept is how long a point is retained.
	kept = 24 * time.Hour

	// When a Timeline has maxPoints, the points that are older than recent are thinned to one per coarseStep.
	// That leaves fewer than 12,000.
	maxPoints  = 16_000
	recent     = 10 * time.Minute
	coarseStep = 10 * time.Second
)

// Point records that the store's current revision at Time was Revision.
type Point struct {
	Time     time.Time // to the millisecond
	Revision int64
}

// Timeline holds the points of the last day. It is safe for concurrent use.
type Timeline struct {
	mu     sync.Mutex
	points []Point // in ascending order of both time and revision
}

// Note adds a point. The caller must read the clock after the revision, so that the point never includes a write
// that was sent after its time.
//
// If the clock was set back, some times occur twice. The Timeline then has no points within that period, so it
// reports a wide range of revisions for those times instead of a wrong one.
func (t *Timeline) Note(now time.Time, revision int64) {
	now = time.UnixMilli(now.Add(time.Millisecond - 1).UnixMilli())
	t.mu.Lock()
	defer t.mu.Unlock()
	// A higher revision comes from a state that has been replaced. A time that is more than a day ahead comes from
	// a wrong clock, and must not block the Timeline until the clock gets there.
	t.dropLast(func(p Point) bool { return p.Revision > revision || p.Time.Sub(now) > kept })
	if n := len(t.points); n > 0 && !t.points[n-1].Time.Before(now) {
		latest := t.points[n-1].Time
		t.dropLast(func(p Point) bool { return !p.Time.Before(now.Add(-Step)) })
		t.points = append(t.points, Point{latest, revision})
		return
	}
	first := 0
	for first < len(t.points)-1 && now.Sub(t.points[first+1].Time) > kept {
		first++
	}
	t.points = append(t.points[first:], Point{now, revision})
	// For a period without writes, the first and the last point are enough.
	if n := len(t.points); n > 2 && t.points[n-3].Revision == revision && t.points[n-2].Revision == revision {
		t.points = slices.Delete(t.points, n-2, n-1)
	}
	if len(t.points) >= maxPoints {
		t.thin(now.Add(-recent))
	}
}

// dropLast removes points from the end for as long as they match.
func (t *Timeline) dropLast(match func(Point) bool) {
	for len(t.points) > 0 && match(t.points[len(t.points)-1]) {
		t.points = t.points[:len(t.points)-1]
	}
}

// thin keeps only the first point of each coarseStep before the given time, and the last point before a pause, which
// would otherwise be dated by the end of the pause.
func (t *Timeline) thin(before time.Time) {
	step := func(p Point) time.Time { return p.Time.Truncate(coarseStep) }
	left := []Point{t.points[0]}
	for i := 1; i < len(t.points); i++ {
		p := t.points[i]
		beginsPause := i == len(t.points)-1 || step(t.points[i+1]).Sub(step(p)) > coarseStep
		if !p.Time.Before(before) || beginsPause || !step(p).Equal(step(t.points[i-1])) {
			left = append(left, p)
		}
	}
	t.points = left
}

// At returns the last point at or before the given time. If the Timeline begins later, At returns false
// along with the first point, or with the zero Point if the Timeline is empty.
func (t *Timeline) At(when time.Time) (p Point, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i, found := slices.BinarySearchFunc(t.points, when, func(p Point, when time.Time) int {
		return p.Time.Compare(when)
	})
	switch {
	case found:
		return t.points[i], true
	case i > 0:
		return t.points[i-1], true
	case len(t.points) > 0:
		return t.points[0], false
	}
	return Point{}, false
}

// When returns the first point that includes the given revision. The revision was therefore written between
// the preceding point and the returned point. When returns false if the revision predates the Timeline, or if
// the last point does not include the revision yet.
func (t *Timeline) When(revision int64) (p Point, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i, _ := slices.BinarySearchFunc(t.points, revision, func(p Point, revision int64) int {
		if p.Revision < revision {
			return -1
		}
		return 1 // never 0, so that the search finds the first of several equal points
	})
	if i == 0 || i == len(t.points) {
		return Point{}, false
	}
	return t.points[i], true
}

// AppendTo appends the encoded points to b. Each point is two varints: its distance from the previous
// point in milliseconds and in revisions.
func (t *Timeline) AppendTo(b []byte) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	var last, revision int64
	for _, p := range t.points {
		ms := p.Time.UnixMilli()
		b = binary.AppendUvarint(b, uint64(ms-last))
		b = binary.AppendUvarint(b, uint64(p.Revision-revision))
		last, revision = ms, p.Revision
	}
	return b
}

// Restore replaces the points with those encoded by AppendTo. On error the Timeline is unchanged.
func (t *Timeline) Restore(b []byte) error {
	var points []Point
	var ms, revision int64
	for c := (decode.Cursor{B: b}); len(c.B) > 0; {
		step, writes := c.Uvarint(), c.Uvarint()
		ms, revision = ms+int64(step), revision+int64(writes)
		if c.Bad || int64(step) <= 0 || int64(writes) < 0 || ms < 0 || revision < 0 {
			return errors.New("timeline: the points are malformed")
		}
		points = append(points, Point{time.UnixMilli(ms), revision})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.points = points
	return nil
}

// Between returns the points with after < Revision <= upTo.
func (t *Timeline) Between(after, upTo int64) []Point {
	t.mu.Lock()
	defer t.mu.Unlock()
	var some []Point
	for _, p := range t.points {
		if p.Revision > after && p.Revision <= upTo {
			some = append(some, p)
		}
	}
	return some
}
