package caller

import (
	"context"
	"errors"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/memory"
)

// GoroutineBytes is the charge for a goroutine that is started for a request or stream that had none.
const GoroutineBytes = 8 << 10

// Reserve waits until the client of ctx may hold a response of the given size. The caller must close the reservation.
func Reserve(ctx context.Context, bytes int) (*memory.Reservation, error) {
	r := memory.Reserve(ctx, memory.Responses)
	if err := grow(ctx, r, bytes); err != nil {
		return nil, err
	}
	return r, nil
}

type reservationKey struct{}

// WithReservation returns a context in which Hold adds to the returned reservation, which the caller must close.
// All reservations that are made with that context belong to one request, so they cannot wait for each other.
func WithReservation(ctx context.Context, p memory.Purpose) (context.Context, *memory.Reservation) {
	r := memory.Reserve(ctx, p)
	if r == nil {
		return ctx, nil
	}
	return context.WithValue(memory.WithRequest(ctx, r), reservationKey{}, r), r
}

// Hold waits until the client of ctx may hold the given number of bytes more, and charges them to the reservation of
// WithReservation. Call it before building something large. It does nothing if ctx has no reservation, or if the
// amount is so small that the fixed charge for a call covers it.
func Hold(ctx context.Context, bytes int) error {
	if bytes <= SmallResponse {
		return nil
	}
	r, _ := ctx.Value(reservationKey{}).(*memory.Reservation)
	return grow(ctx, r, bytes)
}

func grow(ctx context.Context, r *memory.Reservation, bytes int) error {
	err := r.Grow(ctx, bytes)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, memory.ErrClosed): // the connection has ended
		return lifecycle.ContextError(context.Canceled)
	}
	return lifecycle.ContextError(lifecycle.Cause(ctx))
}
