package lifecycle

import (
	"context"
	"fmt"
	"time"

	"keelson/internal/base/clock"
)

// WithStallLimit returns a context that is canceled once the returned progress function has not been called
// for the given limit. The progress function does not block, and any goroutine may call it. The caller must
// call the returned cancel function.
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
