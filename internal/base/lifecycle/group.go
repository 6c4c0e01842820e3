package lifecycle

import (
	"container/list"
	"context"
	"errors"
	"runtime/pprof"
	"sync"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
)

// Group tracks a member's goroutines and provides waits that end when the member stops. All methods may
// be called from any goroutine.
type Group struct {
	clock  clock.Clock
	ctx    context.Context
	cancel context.CancelCauseFunc
	mu     sync.Mutex // so that no goroutine is added while Stop waits
	wg     sync.WaitGroup
	timers sync.Pool // stopped timers, pooled because every request needs one for its timeout

	// timeouts holds the context.CancelCauseFunc of each running WithTimeout, and is guarded by mu. Unlike
	// context.AfterFunc, a list cancels them in an order that the simulator can replay.
	timeouts list.List
}

// New returns a Group that measures time with c.
func New(c clock.Clock) *Group {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &Group{clock: c, ctx: ctx, cancel: cancel}
}

// Context returns a context that is canceled when Stop is called.
func (g *Group) Context() context.Context { return g.ctx }

// Done returns a channel that is closed when Stop is called.
func (g *Group) Done() <-chan struct{} { return g.ctx.Done() }

// Stopping reports whether Stop was called.
func (g *Group) Stopping() bool { return g.ctx.Err() != nil }

// Go runs f on a new goroutine, which is labeled with name in profiles. f must return promptly once Done
// is closed. If Stop has already been called, Go returns false without running f.
func (g *Group) Go(name string, f func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.Stopping() {
		return false
	}
	g.wg.Add(1)
	go pprof.Do(g.ctx, pprof.Labels("server", name), func(context.Context) {
		defer g.wg.Done()
		f()
	})
	return true
}

// Stop ends all waits and returns when all goroutines have ended.
func (g *Group) Stop() {
	g.mu.Lock()
	g.cancel(errs.ErrStopped)
	for e := g.timeouts.Front(); e != nil; e = e.Next() {
		e.Value.(context.CancelCauseFunc)(errs.ErrStopped)
	}
	g.mu.Unlock()
	g.wg.Wait()
}

// Timer returns a timer on the group's clock that fires after d. Pass it to Release when done.
func (g *Group) Timer(d time.Duration) clock.Timer {
	if t, ok := g.timers.Get().(clock.Timer); ok {
		t.Reset(d)
		return t
	}
	return g.clock.NewTimer(d)
}

// Release stops a timer and keeps it for reuse by Timer.
func (g *Group) Release(t clock.Timer) {
	t.Stop()
	g.timers.Put(t)
}

// Sleep waits for d. It returns false if ctx is done or the group stops first.
func (g *Group) Sleep(ctx context.Context, d time.Duration) bool {
	t := g.Timer(d)
	defer g.Release(t)
	select {
	case <-t.C():
		return true
	case <-ctx.Done():
	case <-g.Done():
	}
	return false
}

// WithTimeout returns a context that is canceled after d or when the group stops. Use WaitError to find out
// which of the two happened. It starts no goroutine, because that would wake another thread for each request.
func (g *Group) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.Stopping() {
		cancel(errs.ErrStopped)
		return ctx, func() {}
	}
	listed := g.timeouts.PushBack(cancel)
	end := func(cause error) {
		cancel(cause)
		g.mu.Lock()
		defer g.mu.Unlock()
		g.timeouts.Remove(listed)
	}
	stop := g.clock.AfterFunc(d, func() { end(context.DeadlineExceeded) })
	return ctx, func() {
		stop()
		end(context.Canceled)
	}
}

// Cause returns ErrStopped if ctx was canceled because its group stopped, and ctx.Err() otherwise.
func Cause(ctx context.Context) error {
	if errors.Is(context.Cause(ctx), errs.ErrStopped) {
		return errs.ErrStopped
	}
	return ctx.Err()
}

// WaitError returns the error to send to a client whose wait ended because ctx was done: ErrStopped,
// ErrTimeout or ErrCanceled. The request may still be executed.
func WaitError(ctx context.Context) error {
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errs.ErrStopped):
		return errs.ErrStopped
	case errors.Is(cause, context.DeadlineExceeded):
		return errs.ErrTimeout
	}
	return errs.ErrCanceled
}

// Signal sends on c, a channel with capacity 1, unless a signal is already pending. It never blocks.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
