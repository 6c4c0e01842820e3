package lifecycle

import (
	"context"
	"errors"
	"sync"
	"time"

	"keelson/internal/base/errs"
)

// Gate is shut while something is under way that others wait for. The zero value is
// open. All methods may be called from any goroutine.
type Gate struct {
	mu   sync.Mutex
	shut chan struct{} // closed when the gate opens; nil while it is open
}

// Shut shuts the gate, if it is open.
func (g *Gate) Shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.shut == nil {
		g.shut = make(chan struct{})
	}
}

// Open opens the gate, if it is shut.
func (g *Gate) Open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.shut != nil {
		close(g.shut)
		g.shut = nil
	}
}

// IsShut reports whether the gate is shut.
func (g *Gate) IsShut() bool { return g.opens() != nil }

func (g *Gate) opens() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.shut
}

// Await waits until a gate is open. Its error is ErrStopped, or says how ctx ended.
func (g *Group) Await(ctx context.Context, gate *Gate) error {
	opens := gate.opens()
	if opens == nil {
		return nil
	}
	select {
	case <-opens:
		return nil
	case <-ctx.Done():
		return ContextError(Cause(ctx))
	case <-g.Done():
		return errs.ErrStopped
	}
}

// AwaitFor waits until a gate is open, for d at most, and reports whether it is.
func (g *Group) AwaitFor(ctx context.Context, gate *Gate, d time.Duration) bool {
	opens := gate.opens()
	if opens == nil {
		return true
	}
	t := g.Timer(d)
	defer g.Release(t)
	select {
	case <-opens:
		return true
	case <-t.C():
	case <-ctx.Done():
	case <-g.Done():
	}
	return false
}

// ContextError returns the error for a client whose context ended with err before its request
// was executed. If that is not certain, use WaitError.
func ContextError(err error) error {
	switch {
	case errors.Is(err, errs.ErrStopped):
		return errs.ErrStopped
	case errors.Is(err, context.DeadlineExceeded):
		return errs.ErrRawDeadline
	}
	return errs.ErrRawCanceled
}
