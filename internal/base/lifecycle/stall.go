package lifecycle

import (
	"context"
	"fmt"
	"time"

	"keelson/internal/base/clock"
)

// WithStallLimit returns a context that ends when progress was not called for limit. progress does
// not block, and any goroutine may call it. The caller must call cancel.
func WithStallLimit(
	parent context.Context,
	c clock.Clock,
	limit time.Duration,
) (ctx context.Context, progress, cancel func()) {
	ctx, end := context.WithCancelCause(parent)
	moved, t := make(chan struct{}, 1), c.NewTimer(limit)
	go func() {
		defer t.Stop()
		for {
			select {
			case <-moved:
				t.Reset(limit)
			case <-t.C():
				end(fmt.Errorf("no progress for %v", limit))
			case <-ctx.Done():
				return
			}
		}
	}()
	return ctx, func() { Signal(moved) }, func() { end(nil) }
}
