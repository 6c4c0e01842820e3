package autocompact

import (
	"slices"
	"testing"
	"time"
)

// start is when the schedules of these tests begin.
var start = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

// drive calls the schedule's due method at each tick, while the revision grows by perTick. It returns the time of
// each compaction, in ticks since the start, and the revision that it compacted to.
func drive(r schedule, ticks int, perTick int64) (at []int, to []int64) {
	r.due(start, 1)
	for i := 1; i <= ticks; i++ {
		now := start.Add(time.Duration(i) * r.tick())
		rev, due := r.due(now, 1+int64(i)*perTick)
		if due {
			r.compacted(now, rev)
			at, to = append(at, i), append(to, rev)
		}
	}
	return at, to
}

// Cadences from the reference: a compaction to the revision of one period ago,
// the first after a period, then every hour, or every period if it is shorter.
func TestPeriodicRetentionCadence(t *testing.T) {
	for _, c := range []struct {
		name   string
		period time.Duration
		tick   time.Duration
		ticks  int
		at     []int
		to     []int64
	}{
		{"five minutes", 5 * time.Minute, 30 * time.Second, 31, []int{10, 20, 30}, []int64{1, 10, 20}},
		{"one hour", time.Hour, 6 * time.Minute, 31, []int{10, 20, 30}, []int64{1, 10, 20}},
		{"ten hours", 10 * time.Hour, 6 * time.Minute, 121, []int{100, 110, 120}, []int64{1, 10, 20}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newPeriodSchedule(c.period, start)
			if r.tick() != c.tick {
				t.Fatalf("asked every %v, want every %v", r.tick(), c.tick)
			}
			at, to := drive(r, c.ticks, 1)
			if !slices.Equal(at, c.at) || !slices.Equal(to, c.to) {
				t.Fatalf("compacted to %v at ticks %v, want to %v at %v", to, at, c.to, c.at)
			}
		})
	}
}

// Without writes there is nothing to compact again.
func TestPeriodicRetentionWithoutWrites(t *testing.T) {
	if at, _ := drive(newPeriodSchedule(time.Minute, start), 100, 0); len(at) != 1 {
		t.Fatalf("compacted at ticks %v, want once", at)
	}
}

// A failed compaction is due again at the next tick, and then targets the sample that is one period old by
// that time.
func TestPeriodicRetentionTriesAgain(t *testing.T) {
	r := newPeriodSchedule(10*time.Second, start)
	r.due(start, 1)
	for i := 1; i <= 9; i++ {
		if _, due := r.due(start.Add(time.Duration(i)*time.Second), 1+int64(i)); due {
			t.Fatalf("a compaction is due after %ds, want none yet", i)
		}
	}
	for i, want := range []int64{1, 1, 2, 3} {
		at := 10 + i
		if to, due := r.due(start.Add(time.Duration(at)*time.Second), 1+int64(at)); !due || to != want {
			t.Fatalf("after %d s: compact to %d (%v), want to %d", at, to, due, want)
		}
	}
}

func TestRevisionRetention(t *testing.T) {
	r := &revisionSchedule{keep: 100}
	if r.tick() != 5*time.Minute {
		t.Fatalf("tick() = %v, want 5m", r.tick())
	}
	for _, c := range []struct {
		revision, to int64
		due          bool
	}{{1, -99, false}, {100, 0, false}, {101, 1, true}, {101, 1, false}, {250, 150, true}} {
		to, due := r.due(time.Time{}, c.revision)
		if to != c.to || due != c.due {
			t.Fatalf("at revision %d: to %d (%v), want %d (%v)", c.revision, to, due, c.to, c.due)
		}
		if due {
			r.compacted(time.Time{}, to)
		}
	}
}

func TestNoRetention(t *testing.T) {
	for _, r := range []Policy{{}, {Period: -time.Hour}, {Revisions: -1}} {
		if r.schedule(time.Time{}) != nil {
			t.Fatalf("policy %+v has a schedule, want nil", r)
		}
	}
	if r := newPeriodSchedule(3, time.Time{}); r.tick() < shortestTick {
		t.Fatalf("tick() = %v, want at least %v", r.tick(), shortestTick)
	}
}
