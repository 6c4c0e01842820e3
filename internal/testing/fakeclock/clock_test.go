package fakeclock

import (
	"context"
	"errors"
	"testing"
	"time"
)

// epoch is the start time of the clocks.
func epoch() time.Time { return time.Date(2024, 5, 1, 12, 0, 0, 0, time.UTC) }

// fired returns the value in c, or the zero time.
func fired(c <-chan time.Time) time.Time {
	select {
	case at := <-c:
		return at
	default:
		return time.Time{}
	}
}

func wantFired(t *testing.T, c <-chan time.Time, want time.Time) {
	t.Helper()
	if got := fired(c); !got.Equal(want) {
		t.Fatalf("fired at %v, want %v", got, want)
	}
}

func TestFakeTimerFiresOnceAtItsDueTime(t *testing.T) {
	clk := New(epoch())
	tm := clk.NewTimer(3 * time.Second)
	clk.Advance(2 * time.Second)
	wantFired(t, tm.C(), time.Time{})
	clk.Advance(5 * time.Second)
	wantFired(t, tm.C(), epoch().Add(3*time.Second))
	clk.Advance(time.Hour)
	wantFired(t, tm.C(), time.Time{})
	if got := clk.Now(); !got.Equal(epoch().Add(7*time.Second + time.Hour)) {
		t.Fatalf("Now() = %v, want 1h0m7s after the epoch", got)
	}
	if tm.Stop() {
		t.Fatal("Stop of a timer that fired and was read = true, want false")
	}
}

func TestFakeTimerNotPositiveFiresAtOnce(t *testing.T) {
	clk := New(epoch())
	wantFired(t, clk.NewTimer(0).C(), epoch())
	wantFired(t, clk.NewTimer(-time.Second).C(), epoch())
	if n := clk.Waiters(); n != 0 {
		t.Fatalf("Waiters() = %d, want 0", n)
	}
}

func TestFakeStopAndResetDropStaleValues(t *testing.T) {
	clk := New(epoch())
	tm := clk.NewTimer(time.Second)
	clk.Advance(time.Second)
	if !tm.Stop() {
		t.Fatal("Stop of a timer whose value was not received reports false")
	}
	wantFired(t, tm.C(), time.Time{})

	tm.Reset(time.Second)
	clk.Advance(time.Second)
	if !tm.Reset(2 * time.Second) {
		t.Fatal("Reset of a timer whose value was not received reports false")
	}
	wantFired(t, tm.C(), time.Time{})
	clk.Advance(2 * time.Second)
	wantFired(t, tm.C(), epoch().Add(4*time.Second))
	if tm.Reset(time.Second) {
		t.Fatal("Reset of a spent timer reports true")
	}
	if n := clk.Waiters(); n != 1 {
		t.Fatalf("%d waiters, want 1", n)
	}
}

func TestFakeFiresInOrder(t *testing.T) {
	clk := New(epoch())
	// The timers' channels do not reveal the firing order, so check after each step of the clock.
	late := clk.NewTimer(3 * time.Second)
	early := clk.NewTimer(time.Second)
	tick := clk.NewTicker(2 * time.Second)
	defer tick.Stop()

	for i, want := range []struct {
		c  <-chan time.Time
		at time.Duration
	}{
		{early.C(), time.Second},
		{tick.C(), 2 * time.Second},
		{late.C(), 3 * time.Second},
		{tick.C(), 4 * time.Second},
	} {
		if !clk.AdvanceToNext() {
			t.Fatalf("step %d: AdvanceToNext() = false, want true", i)
		}
		if now := clk.Now(); !now.Equal(epoch().Add(want.at)) {
			t.Fatalf("step %d: clock at %v, want %v", i, now.Sub(epoch()), want.at)
		}
		wantFired(t, want.c, epoch().Add(want.at))
	}
}

func TestFakeTickerDropsTicksOfASlowReader(t *testing.T) {
	clk := New(epoch())
	tick := clk.NewTicker(time.Second)
	clk.Advance(10 * time.Second)
	wantFired(t, tick.C(), epoch().Add(time.Second))
	wantFired(t, tick.C(), time.Time{})
	clk.Advance(time.Second)
	wantFired(t, tick.C(), epoch().Add(11*time.Second))
	tick.Stop()
	clk.Advance(time.Minute)
	wantFired(t, tick.C(), time.Time{})
	if clk.AdvanceToNext() {
		t.Fatal("a stopped ticker is still armed")
	}
}

func TestFakeSetBackFiresNothing(t *testing.T) {
	clk := New(epoch())
	tm := clk.NewTimer(time.Second)
	clk.Set(epoch().Add(-time.Hour))
	wantFired(t, tm.C(), time.Time{})
	clk.Set(epoch().Add(time.Second))
	wantFired(t, tm.C(), epoch().Add(time.Second))
}

func TestFakeTickerRejectsBadInterval(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Fatal("creating a ticker without an interval did not panic")
		}
	}()
	New(epoch()).NewTicker(0)
}

func TestFakeBlockUntil(t *testing.T) {
	clk := New(epoch())
	clk.BlockUntil(0)
	results := make(chan time.Time)
	go func() {
		for range 3 {
			results <- <-clk.NewTimer(time.Second).C()
		}
	}()
	for i := 1; i <= 3; i++ {
		clk.BlockUntil(1)
		clk.Advance(time.Second)
		want := epoch().Add(time.Duration(i) * time.Second)
		if got := <-results; !got.Equal(want) {
			t.Fatalf("round %d fired at %v, want %v", i, got, want)
		}
	}
}

func TestFakeBlockUntilGivesUp(t *testing.T) {
	clk := New(epoch())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := clk.BlockUntilContext(ctx, 1); !errors.Is(err, context.Canceled) {
		t.Fatalf("BlockUntilContext with a canceled context: got error %v, want %v", err, context.Canceled)
	}
	clk.NewTimer(time.Second) // must not wake the blocker that gave up
	if err := clk.BlockUntilContext(ctx, 1); err != nil {
		t.Fatalf("BlockUntilContext with the count already reached = %v, want nil", err)
	}
}
