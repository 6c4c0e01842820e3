package autocompact

import "time"

// Policy is how much history automatic compaction keeps. The zero value keeps all of it.
// At most one field is above zero.
type Policy struct {
	Period    time.Duration
	Revisions int64
}

// schedule decides when to compact, and to which revision. It has no clock: the caller
// passes the time.
type schedule interface {
	// tick returns the interval between calls to the due method.
	tick() time.Duration
	// due records the current revision and returns the revision to compact to, if any.
	due(now time.Time, revision int64) (to int64, ok bool)
	// compacted is called once the revision that the due method returned has been compacted.
	compacted(now time.Time, to int64)
	// name returns the name of the compaction mode, for log lines.
	name() string
}

// schedule returns the policy's schedule, or nil if all history is kept.
func (p Policy) schedule(start time.Time) schedule {
	switch {
	case p.Period > 0:
		return newPeriodSchedule(p.Period, start)
	case p.Revisions > 0:
		return &revisionSchedule{keep: p.Revisions}
	}
	return nil
}

// periodSchedule keeps the revisions of the last period. It samples the revision ten
// times per hour, or ten times per period if that is shorter:
//
//	samples     r0 r1 r2 ... rn        n * tick = period
//	            ^ compact to this      ^ now
//
// The first compaction is due after one period. Later compactions are due every hour, or every period if that is
// shorter. A failed compaction is due again at the next tick.
type periodSchedule struct {
	every time.Duration // interval between samples
	pause time.Duration // interval between compactions
	keep  int           // number of samples needed to cover a whole period

	samples []int64 // oldest first
	next    time.Time
	last    int64 // the last compacted revision; 0 if none
}

// These constants time periodic compaction. They have the same values as in etcd.
const (
	longestPause    = time.Hour
	samplesPerPause = 10
	shortestTick    = time.Millisecond
)

func newPeriodSchedule(period time.Duration, start time.Time) *periodSchedule {
	p := &periodSchedule{pause: min(period, longestPause), next: start.Add(period)}
	p.every = max(p.pause/samplesPerPause, shortestTick)
	p.keep = int(period/p.every) + 1
	return p
}

func (p *periodSchedule) name() string        { return "periodic" }
func (p *periodSchedule) tick() time.Duration { return p.every }

func (p *periodSchedule) due(now time.Time, revision int64) (int64, bool) {
	oldest := revision
	if len(p.samples) > 0 {
		oldest = p.samples[0]
	}
	p.samples = append(p.samples, revision)
	if len(p.samples) > p.keep {
		p.samples = p.samples[1:]
	}
	return oldest, !now.Before(p.next) && oldest != p.last
}

func (p *periodSchedule) compacted(now time.Time, to int64) {
	p.last, p.next = to, now.Add(p.pause)
}

// revisionSchedule keeps the newest revisions.
type revisionSchedule struct {
	keep, last int64
}

// revisionTick is the interval between revision-based compactions, as in etcd.
const revisionTick = 5 * time.Minute

func (r *revisionSchedule) name() string        { return "revision" }
func (r *revisionSchedule) tick() time.Duration { return revisionTick }

func (r *revisionSchedule) due(_ time.Time, revision int64) (int64, bool) {
	to := revision - r.keep
	return to, to > 0 && to != r.last
}

func (r *revisionSchedule) compacted(_ time.Time, to int64) { r.last = to }
