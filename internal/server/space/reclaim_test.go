package space

import (
	"runtime"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/testing/fakeclock"
)

func TestWritesGoOn(t *testing.T) {
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	w := writes{seen: 7, last: start.Add(-limiterIdle)}
	for i, c := range []struct {
		after time.Duration
		index base.Index
		want  bool
	}{
		{0, 7, false}, {time.Minute, 7, false}, // no writes
		{time.Minute, 8, true}, {time.Minute + limiterIdle - 1, 8, true}, // there were writes
		{time.Minute + limiterIdle, 8, false},
		{time.Hour, 9, true}, {time.Hour + 1, 9, true}, {2 * time.Hour, 9, false},
	} {
		if got := w.goOn(start.Add(c.after), c.index); got != c.want {
			t.Errorf("case %d, %+v: goOn = %v, want %v", i, c, got, c.want)
		}
	}
}

// newLimited returns a Manager whose limiters can be tested, and its clock.
func newLimited() (*Manager, *fakeclock.Clock) {
	clk := fakeclock.New(time.Unix(1000, 0))
	return &Manager{cfg: Config{Clock: clk, Life: lifecycle.New(clk)}}, clk
}

// rests runs f, advances the clock until f returns, and returns how long that took.
func rests(clk *fakeclock.Clock, f func()) time.Duration {
	start, done := clk.Now(), make(chan struct{})
	go func() { f(); close(done) }()
	for {
		select {
		case <-done:
			return clk.Now().Sub(start)
		default:
			clk.Advance(time.Millisecond)
			runtime.Gosched()
		}
	}
}

// TestLimiterLeavesHalf checks that on a disk that is slower than the rate limit, pauses are as long as the work.
func TestLimiterLeavesHalf(t *testing.T) {
	m, clk := newLimited()
	limit := m.Limiter(defragBytesPerS)
	const worked = 30 * time.Millisecond
	clk.Advance(worked)
	if rested := rests(clk, func() { limit(limiterBytes) }); rested < worked {
		t.Fatalf("the limiter paused for %v after %v of work, want at least as long", rested, worked)
	}
}

// TestLimiter checks that pauses keep the work below the rate limit, and that they end when the member stops.
func TestLimiter(t *testing.T) {
	m, clk := newLimited()
	limit := m.Limiter(reclaimBytesPerS)
	limit(limiterBytes - 1) // no pause yet
	if took := rests(clk, func() { limit(1 + reclaimBytesPerS - limiterBytes) }); took < time.Second {
		t.Fatalf("the limiter passed a second's worth of bytes in %v, want at least 1s", took)
	}
	m.cfg.Life.Stop()
	limit(10 * reclaimBytesPerS) // returns at once
}
