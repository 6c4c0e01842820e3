package lifecycle

import (
	"context"
	"errors"
	"sync"
	"time"

	"keelson/internal/base/errs"
)

// Gate lets goroutines wait for an operation to finish. It is shut while the operation is in progress.
// The zero value is open. All methods may be called from any goroutine.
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

// Await waits until gate is open. It returns ErrStopped if the group stops first, and the result of
// ContextError if ctx is done first.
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

// AwaitFor waits up to d for gate to open and reports whether it did.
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
// was executed. If the request may have been executed, use WaitError instead.
func ContextError(err error) error {
	switch {
	case errors.Is(err, errs.ErrStopped):
		return errs.ErrStopped
	case errors.Is(err, context.DeadlineExceeded):
		return errs.ErrRawDeadline
	}
	return errs.ErrRawCanceled
}
