package clock

import (
	"sync"
	"time"
)

// maxStep is the longest time by which Align postpones a tick.
const maxStep = 100 * time.Millisecond

// Align returns a clock whose tickers fire at the same instants, so that they share one wake-up of the process. In
// an idle process, waking up costs far more than the work that most ticks start.
//
// Each tick is postponed to the next point of a grid. The grid's step is the longest time that divides both 100 ms and
// the given interval, which should be the most frequent ticker's. Ticks are never early and keep their average rate.
// If a ticker's interval is a multiple of the step, only its first tick is affected. Timers, and tickers that
// are faster than the grid, are not affected at all.
//
// The grid starts when Align is called. It must not follow the time of day, because members whose raft ticks
// coincide would split their votes more often.
//
// Any clock other than Real is returned unchanged, because simulated time wakes no threads.
func Align(c Clock, interval time.Duration) Clock {
	if c != (Real{}) {
		return c
	}
	step := maxStep
	for rest := interval; rest > 0; {
		step, rest = rest, step%rest
	}
	return aligned{origin: time.Now(), step: step}
}

// aligned is the operating system's clock with a grid for its tickers.
type aligned struct {
	Real
	origin time.Time
	step   time.Duration
}

func (a aligned) NewTicker(d time.Duration) Ticker {
	if d < a.step {
		return a.Real.NewTicker(d)
	}
	t := &alignedTicker{grid: a, interval: d, c: make(chan time.Time, 1)}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.due = time.Now().Add(d)
	t.timer = time.AfterFunc(time.Until(a.next(t.due)), t.tick)
	return t
}

// next returns the first point of the grid that is not before due.
func (a aligned) next(due time.Time) time.Time {
	steps := (due.Sub(a.origin) + a.step - 1) / a.step
	return a.origin.Add(steps * a.step)
}

// alignedTicker sets a timer for each tick, because the phase of a time.Ticker cannot be chosen. Unlike a
// time.Ticker, it is not garbage collected until it is stopped.
type alignedTicker struct {
	grid     aligned
	interval time.Duration
	c        chan time.Time

	mu    sync.Mutex
	due   time.Time   // of the next tick, before it is postponed
	timer *time.Timer // nil once the ticker is stopped
}

func (t *alignedTicker) tick() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer == nil {
		return
	}
	now := time.Now()
	missed := now.Sub(t.grid.next(t.due)) / t.interval // while the process was paused
	t.due = t.due.Add((missed + 1) * t.interval)
	t.timer.Reset(time.Until(t.grid.next(t.due)))
	select {
	case t.c <- now:
	default:
	}
}

func (t *alignedTicker) C() <-chan time.Time { return t.c }

func (t *alignedTicker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer == nil {
		return
	}
	t.timer.Stop()
	t.timer = nil
	select {
	case <-t.c:
	default:
	}
}
