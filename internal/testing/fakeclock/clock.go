package fakeclock

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"keelson/internal/base/clock"
)

// Clock is a clock.Clock whose time changes only through Advance, AdvanceToNext and Set. Timers and
// tickers fire in the order of their due times, or, if the due times are equal, in the order in which
// they were started. While a timer fires, Now returns that timer's due time.
//
// The clock sends on a timer's channel but does not wait for the receiver to do its work. Between two
// steps, a test has to wait for that work, or use BlockUntil to wait for the next timer:
//
//	clk := fakeclock.New(start)
//	go worker(clk)          // starts a timer, works, starts it again
//	clk.BlockUntil(1)       // the worker waits
//	clk.Advance(time.Second)
//
// All methods may be called from any goroutine.
type Clock struct {
	mu sync.Mutex
	// Everything below is guarded by mu.
	now      time.Time
	armed    []*timer // unordered, because simulations have only a few timers
	lastArm  uint64
	blockers []blocker
}

var _ clock.Clock = (*Clock)(nil)

// blocker is a goroutine in BlockUntil.
type blocker struct {
	waiters int
	reached chan struct{}
}

// New returns a clock that is set to the given time.
func New(start time.Time) *Clock { return &Clock{now: start} }

// Now implements clock.Clock.
func (f *Clock) Now() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.now
}

// NewTimer implements clock.Clock. If d is not positive, the timer fires at once.
func (f *Clock) NewTimer(d time.Duration) clock.Timer {
	t := &timer{clock: f, c: make(chan time.Time, 1)}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.armLocked(t, d)
	return t
}

// AfterFunc implements clock.Clock. Until the function is started, it counts as a running timer.
func (f *Clock) AfterFunc(d time.Duration, call func()) (stop func() bool) {
	t := &timer{clock: f, call: call}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.armLocked(t, d)
	return t.Stop
}

// NewTicker implements clock.Clock. As in package time, d must be positive.
func (f *Clock) NewTicker(d time.Duration) clock.Ticker {
	if d <= 0 {
		panic("fakeclock: ticker interval " + d.String() + " is not positive")
	}
	t := &timer{clock: f, c: make(chan time.Time, 1), period: d}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.armLocked(t, d)
	return ticker{t}
}

// Advance moves the clock forward by d and fires the timers that become due. A negative d moves the clock
// back and fires nothing.
func (f *Clock) Advance(d time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.moveLocked(f.now.Add(d))
}

// Set moves the clock to t, like Advance.
func (f *Clock) Set(t time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.moveLocked(t)
}

// AdvanceToNext moves the clock to the next due time and fires the timers that are due then.
// It returns false if no timers are running.
func (f *Clock) AdvanceToNext() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.earliestLocked()
	if next == nil {
		return false
	}
	f.moveLocked(next.due)
	return true
}

// Waiters returns the number of running timers and tickers.
func (f *Clock) Waiters() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.armed)
}

// BlockUntil waits until at least n timers and tickers are running.
func (f *Clock) BlockUntil(n int) {
	// The background context does not end, so there is no error.
	_ = f.BlockUntilContext(context.Background(), n)
}

// BlockUntilContext is like BlockUntil, but returns the context's error if ctx ends first.
func (f *Clock) BlockUntilContext(ctx context.Context, n int) error {
	f.mu.Lock()
	if len(f.armed) >= n {
		f.mu.Unlock()
		return nil
	}
	b := blocker{waiters: n, reached: make(chan struct{})}
	f.blockers = append(f.blockers, b)
	f.mu.Unlock()
	select {
	case <-b.reached:
		return nil
	case <-ctx.Done():
		f.forget(b)
		return ctx.Err()
	}
}

// forget removes a blocker whose context has ended.
func (f *Clock) forget(gone blocker) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.blockers = slices.DeleteFunc(f.blockers, func(b blocker) bool {
		return b.reached == gone.reached
	})
}

// moveLocked moves the clock to the target time, stopping at each due time on the way to fire the timer.
func (f *Clock) moveLocked(target time.Time) {
	for {
		next := f.earliestLocked()
		if next == nil || next.due.After(target) {
			break
		}
		if next.due.After(f.now) {
			f.now = next.due
		}
		f.fireLocked(next)
	}
	f.now = target
}

func (f *Clock) earliestLocked() *timer {
	if len(f.armed) == 0 {
		return nil
	}
	return slices.MinFunc(f.armed, func(a, b *timer) int {
		if c := a.due.Compare(b.due); c != 0 {
			return c
		}
		return cmp.Compare(a.arm, b.arm)
	})
}

// armLocked starts t, which fires after d, or immediately if d is not positive.
func (f *Clock) armLocked(t *timer, d time.Duration) {
	f.lastArm++
	t.arm = f.lastArm
	t.due = f.now.Add(max(d, 0))
	f.armed = append(f.armed, t)
	if d <= 0 {
		f.fireLocked(t)
	}
	f.wakeLocked()
}

// disarmLocked stops t and drops a value that was not received. It returns false if t was not
// running and had no value.
func (f *Clock) disarmLocked(t *timer) bool {
	active := false
	if i := slices.Index(f.armed, t); i >= 0 {
		f.armed = slices.Delete(f.armed, i, i+1)
		active = true
	}
	select {
	case <-t.c:
		active = true
	default:
	}
	return active
}

// fireLocked sends t's due time on its channel. If the previous value was not received, the new value is dropped.
func (f *Clock) fireLocked(t *timer) {
	if t.call != nil {
		go t.call()
	}
	select {
	case t.c <- t.due:
	default:
	}
	if t.period > 0 {
		t.due = t.due.Add(t.period)
		return
	}
	i := slices.Index(f.armed, t)
	f.armed = slices.Delete(f.armed, i, i+1)
}

// wakeLocked wakes the blockers for which enough timers are running.
func (f *Clock) wakeLocked() {
	f.blockers = slices.DeleteFunc(f.blockers, func(b blocker) bool {
		if len(f.armed) < b.waiters {
			return false
		}
		close(b.reached)
		return true
	})
}

// timer is a timer, or a ticker if it has a period.
type timer struct {
	clock  *Clock
	c      chan time.Time // holds one value
	call   func()         // set instead of c by AfterFunc
	period time.Duration

	// Guarded by clock.mu.
	due time.Time
	arm uint64 // sequence number that orders timers by when they were started
}

func (t *timer) C() <-chan time.Time { return t.c }

func (t *timer) Stop() bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	return t.clock.disarmLocked(t)
}

func (t *timer) Reset(d time.Duration) bool {
	t.clock.mu.Lock()
	defer t.clock.mu.Unlock()
	active := t.clock.disarmLocked(t)
	t.clock.armLocked(t, d)
	return active
}

// ticker is a clock.Ticker, whose Stop has no result.
type ticker struct{ t *timer }

func (t ticker) C() <-chan time.Time { return t.t.c }
func (t ticker) Stop()               { t.t.Stop() }
