package caller

import (
	"context"
	"time"
)

// Timed is a request that records where it spends its time. A Completion may implement it.
type Timed interface {
	// Agreed is called before the response with the time at which the wait for raft ended: the entry began to be
	// applied, the read index was reached, or the wait failed.
	Agreed(at time.Time)
}

type timedKey struct{}

// WithTimed returns a context that carries t, for a blocking request. The context must not be used after the
// response.
func WithTimed(ctx context.Context, t Timed) context.Context {
	return context.WithValue(ctx, timedKey{}, t)
}

// Agreed calls the Agreed method of the Timed that ctx carries, if any.
func Agreed(ctx context.Context, at time.Time) {
	if t, ok := ctx.Value(timedKey{}).(Timed); ok {
		t.Agreed(at)
	}
}
