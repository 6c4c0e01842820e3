package lifecycle

import (
	"context"
	"errors"
	"testing"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/testing/fakeclock"
)

func TestStopEndsAll(t *testing.T) {
	g := New(clock.Real{})
	began, ended := make(chan struct{}), make(chan struct{})
	g.Go("worker", func() {
		close(began)
		<-g.Done()
		close(ended)
	})
	<-began
	ctx, cancel := g.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	slept := make(chan bool)
	go func() { slept <- g.Sleep(t.Context(), time.Hour) }()
	g.Stop()
	select {
	case <-ended:
	default:
		t.Error("Stop returned before the goroutine had ended")
	}
	if <-slept {
		t.Error("a sleep went on to its end")
	}
	<-ctx.Done()
	if err := WaitError(ctx); !errors.Is(err, errs.ErrStopped) {
		t.Error(err)
	}
	if err := ContextError(Cause(g.Context())); !errors.Is(err, errs.ErrStopped) {
		t.Error(err)
	}
	if g.Go("late", func() { t.Error("ran after Stop") }) {
		t.Error("a goroutine was added after Stop")
	}
}

func TestWaitError(t *testing.T) {
	g := New(clock.Real{})
	defer g.Stop()
	ctx, cancel := g.WithTimeout(t.Context(), time.Nanosecond)
	defer cancel()
	<-ctx.Done()
	if err := WaitError(ctx); !errors.Is(err, errs.ErrTimeout) {
		t.Error(err)
	}
	ctx, cancel = g.WithTimeout(t.Context(), time.Hour)
	cancel()
	if err := WaitError(ctx); !errors.Is(err, errs.ErrCanceled) {
		t.Error(err)
	}
	client, leave := context.WithCancel(t.Context())
	leave()
	if g.Sleep(client, time.Hour) {
		t.Error("slept on when the client had gone")
	}
}

// TestTimersAgain checks that a reused timer fires after its new duration, and no earlier.
func TestTimersAgain(t *testing.T) {
	c := fakeclock.New(time.Unix(1e9, 0))
	g := New(c)
	fired := func(timer clock.Timer) bool {
		select {
		case <-timer.C():
			return true
		default:
			return false
		}
	}
	for range 100 { // the pool does not reuse every timer
		timer := g.Timer(time.Second)
		c.Advance(time.Second) // it fires, but the value is not received
		g.Release(timer)
		timer = g.Timer(time.Minute)
		c.Advance(time.Minute - 1)
		if fired(timer) {
			t.Fatal("the timer fired before its deadline")
		}
		c.Advance(1)
		if !fired(timer) {
			t.Fatal("the timer did not fire at its deadline")
		}
		g.Release(timer)
	}
}

func TestGate(t *testing.T) {
	g := New(clock.Real{})
	var gate Gate
	if err := g.Await(t.Context(), &gate); err != nil || gate.IsShut() {
		t.Fatal("Await on a new gate failed or the gate is shut, want it open")
	}
	gate.Open() // open already
	gate.Shut()
	gate.Shut()
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if err := g.Await(gone, &gate); !errors.Is(err, errs.ErrRawCanceled) {
		t.Error(err)
	}
	if g.AwaitFor(t.Context(), &gate, time.Nanosecond) || g.AwaitFor(gone, &gate, time.Hour) {
		t.Error("passed a gate that is shut")
	}
	waits := make(chan error)
	wait := func() { waits <- g.Await(context.Background(), &gate) }
	go wait()
	gate.Open()
	if err := <-waits; err != nil || !g.AwaitFor(gone, &gate, 0) {
		t.Error(err)
	}
	gate.Shut()
	go wait()
	g.Stop()
	if err := <-waits; !errors.Is(err, errs.ErrStopped) {
		t.Error(err)
	}
}
