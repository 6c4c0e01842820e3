package sim

import (
	"sync"
	"time"
	"unsafe"

	"keelson/internal/base/clock"
)

// machineClock is one machine's clock, derived from the synctest bubble's time. It can run slow, and its
// wall clock can jump. It can also be frozen, like a suspended virtual machine: no timer fires while
// it is frozen, and all overdue timers fire when it resumes.
type machineClock struct {
	mu     sync.Mutex
	origin time.Time     // bubble time when the rate was last set
	base   time.Duration // this clock's monotonic reading at origin
	rate   float64       // seconds on this clock per second of bubble time
	jumped time.Duration // sum of all jumps of the wall clock
	frozen bool
	late   []func() // timers that came due while the clock was frozen
	// wallOnly is an injected bug that strips the monotonic reading from times, so that durations depend on the
	// wall clock.
	wallOnly bool
}

var _ clock.Clock = (*machineClock)(nil)

func newMachineClock() *machineClock {
	return &machineClock{origin: clock.Real{}.Now(), rate: 1}
}

// monotonicLocked returns the time that has elapsed on this clock since it was created.
func (c *machineClock) monotonicLocked() time.Duration {
	return c.base + time.Duration(float64(clock.Real{}.Now().Sub(c.origin))*c.rate)
}

// Now implements clock.Clock.
func (c *machineClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	mono := c.monotonicLocked()
	wall := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(mono + c.jumped)
	if c.wallOnly {
		return wall
	}
	return stamp(wall, mono)
}

// jump moves the wall clock by d without affecting the monotonic clock.
func (c *machineClock) jump(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.jumped += d
}

// skip advances both the wall clock and the monotonic clock by d. Timers that are already running keep their due time.
func (c *machineClock) skip(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.base += d
}

// run sets the clock's rate. Timers that are already running keep their due time.
func (c *machineClock) run(rate float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.base, c.origin, c.rate = c.monotonicLocked(), clock.Real{}.Now(), rate
}

func (c *machineClock) freeze() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.frozen = true
}

func (c *machineClock) thaw() {
	c.mu.Lock()
	c.frozen = false
	late := c.late
	c.late = nil
	c.mu.Unlock()
	for _, fire := range late {
		fire()
	}
}

// fire calls f immediately or, if the machine is frozen, when it resumes.
func (c *machineClock) fire(f func()) {
	c.mu.Lock()
	if c.frozen {
		c.late = append(c.late, f)
		c.mu.Unlock()
		return
	}
	c.mu.Unlock()
	f()
}

// inBubble converts a duration on this clock to bubble time.
func (c *machineClock) inBubble(d time.Duration) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Duration(float64(d) / c.rate)
}

// NewTimer implements clock.Clock.
func (c *machineClock) NewTimer(d time.Duration) clock.Timer {
	t := &machineTimer{clock: c, c: make(chan time.Time, 1)}
	t.Reset(d)
	return t
}

// AfterFunc implements clock.Clock.
func (c *machineClock) AfterFunc(d time.Duration, f func()) (stop func() bool) {
	t := &machineTimer{clock: c, call: f}
	t.Reset(d)
	return t.Stop
}

// NewTicker implements clock.Clock.
func (c *machineClock) NewTicker(d time.Duration) clock.Ticker {
	if d <= 0 {
		panic("sim: a ticker needs an interval")
	}
	t := &machineTimer{clock: c, c: make(chan time.Time, 1), period: d}
	t.Reset(d)
	return machineTicker{t}
}

// machineTimer is a timer, or a ticker if it has a period.
type machineTimer struct {
	clock  *machineClock
	c      chan time.Time // holds one value
	call   func()         // set instead of c by AfterFunc
	period time.Duration

	mu    sync.Mutex
	inner *time.Timer // the underlying bubble timer; nil if not running
	arm   int         // number of times the timer has been started
}

func (t *machineTimer) C() <-chan time.Time { return t.c }

func (t *machineTimer) Stop() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.disarmLocked()
}

func (t *machineTimer) Reset(d time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	active := t.disarmLocked()
	t.armLocked(d)
	return active
}

func (t *machineTimer) armLocked(d time.Duration) {
	t.arm++
	arm := t.arm
	t.inner = time.AfterFunc(t.clock.inBubble(d), func() { t.clock.fire(func() { t.deliver(arm) }) })
}

func (t *machineTimer) disarmLocked() (active bool) {
	active = t.inner != nil
	if active {
		t.inner.Stop()
	}
	t.inner, t.arm = nil, t.arm+1
	select {
	case <-t.c:
		active = true
	default:
	}
	return active
}

func (t *machineTimer) deliver(arm int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.arm != arm {
		return
	}
	if t.call != nil {
		go t.call()
	}
	select {
	case t.c <- t.clock.Now():
	default: // a slow receiver misses ticks
	}
	t.inner = nil
	if t.period > 0 {
		t.armLocked(t.period)
	}
}

// machineTicker adapts a timer to clock.Ticker, whose Stop method has no result.
type machineTicker struct{ t *machineTimer }

func (t machineTicker) C() <-chan time.Time { return t.t.c }
func (t machineTicker) Stop()               { t.t.Stop() }

// stamp returns a time like those from the system clock: a wall time with a monotonic reading. It writes the
// struct directly, because package time cannot construct such a value and times in a bubble have no monotonic
// reading. TestStampedTimes checks the result.
func stamp(wall time.Time, monotonic time.Duration) time.Time {
	const (
		hasMonotonic = 1 << 63
		secondShift  = 30
	)
	year1885 := time.Date(1885, 1, 1, 0, 0, 0, 0, time.UTC).Unix()
	t := struct {
		wall uint64
		ext  int64
		loc  *time.Location
	}{
		wall: hasMonotonic | uint64(wall.Unix()-year1885)<<secondShift | uint64(wall.Nanosecond()),
		ext:  int64(monotonic) + 1,
	}
	return *(*time.Time)(unsafe.Pointer(&t))
}
