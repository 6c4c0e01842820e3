package jsongateway

import (
	"context"

	"keelson/internal/base/memory"
)

// smallBytes is the size up to which a request or response is covered by the fixed cost of its connection or stream.
const smallBytes = 4 << 10

// holding is a reservation that knows its size, so that a request that never needs memory takes no lock. It is not
// safe for concurrent use.
type holding struct {
	reservation *memory.Reservation
	bytes       int
}

func newHolding(ctx context.Context, p memory.Purpose) holding {
	return holding{reservation: memory.Reserve(ctx, p)}
}

// newArrival returns the holding for the text of a request.
func newArrival(ctx context.Context) holding {
	return holding{reservation: memory.FromContext(ctx).ReserveArrival()}
}

// growTo waits until h holds at least n bytes.
func (h *holding) growTo(ctx context.Context, n int) error {
	if n <= h.bytes {
		return nil
	}
	if err := h.reservation.Grow(ctx, n-h.bytes); err != nil {
		return err
	}
	h.bytes = n
	return nil
}

// shrinkTo releases all but n bytes.
func (h *holding) shrinkTo(n int) {
	if n < h.bytes {
		h.reservation.Add(n - h.bytes)
		h.bytes = n
	}
}

// add charges n bytes that are in use already. They count toward the request's overdraft if it has one.
func (h *holding) add(n int) {
	if !h.reservation.TryGrow(n) {
		h.reservation.Add(n)
	}
	h.bytes += n
}

// arrived is called when the request is about to be served, which may take any length of time.
func (h *holding) arrived() {
	if h.bytes > 0 {
		h.reservation.LimitOverdraft()
	}
}

func (h *holding) close() { h.shrinkTo(0) }
