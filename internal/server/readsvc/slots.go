package readsvc

import (
	"context"
	"fmt"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// A read that exceeds either of these sizes goes in the bulk lane.
const (
	bulkKeys  = 10_000
	bulkBytes = 8 << 20
)

// slotUser describes a read that takes turns with other reads; see docs/internals/fairness.md. The zero value never
// waits.
type slotUser struct {
	from admission.Origin
	key  []byte // nil if unknown
	end  []byte // end of the range that starts at key
	bulk bool
	// begun is set if the read must not be rejected, because its write has been applied or part of its response
	// has been sent.
	begun bool

	beforeWait func() // called if no slot is free; may be nil
}

// rangeSlots returns the slotUser for a range with at most the given number of keys.
func rangeSlots(rd *read, keys int) slotUser {
	return slotUser{from: rd.from, key: rd.rng.Key, end: rd.rng.RangeEnd, bulk: keys > bulkKeys}
}

// readStep is one step of a read. Each step needs a read slot.
type readStep struct {
	slotUser
	ticket admission.Ticket
	done   chan error // buffered (1)
}

func (t *readStep) Start() error     { t.done <- nil; return nil }
func (t *readStep) Reject(err error) { t.done <- err }
func (t *readStep) Describe() string { return admission.Describe("Range", t.key) }

// takeSlot waits for a read slot. The caller must call release after the step, even if takeSlot returns an
// error. The step must not wait for the client.
func (s *Service) takeSlot(ctx context.Context, r slotUser, ticket admission.Ticket) (release func(), err error) {
	if !s.cfg.Queues.Queues(r.from) {
		return func() {}, nil
	}
	t := &readStep{r, ticket, make(chan error, 1)}
	lane := admission.Normal
	if r.bulk {
		lane = admission.Bulk
	}
	t.ticket.Request, t.ticket.Lane = t, s.cfg.Queues.LaneOf(r.from, base.KeyRange{Key: r.key, End: r.end}, lane)
	if !s.cfg.Queues.Read(&t.ticket, r.from, s.cfg.Clock.Now()) {
		if r.beforeWait != nil {
			r.beforeWait()
		}
		select {
		case why := <-t.done:
			if why != nil {
				err = fmt.Errorf("%w: %w", errs.ErrOverloaded, why) // the reason goes into a trailer
			}
		case <-ctx.Done():
			err = lifecycle.ContextError(lifecycle.Cause(ctx))
		case <-s.cfg.Life.Done():
			err = errs.ErrStopped
		}
	}
	return func() { s.cfg.Queues.Leave(&t.ticket, s.cfg.Clock.Now()) }, err
}

// AwaitScan admits a request other than a Range that examines up to the given number of keys in r. The request counts
// against the limits as a Range does, and waits for a slot in the bulk lane. Its permissions must already have been
// checked. Unless AwaitScan fails, the caller must call release after the scan.
func (s *Service) AwaitScan(
	ctx context.Context,
	who auth.Caller,
	r base.KeyRange,
	keys int,
) (release func(), err error) {
	from := admission.Origin{Peer: caller.FromContext(ctx).Peer(), User: who.Name()}
	if err := s.cfg.Limits.ChargeRange(from, &wire.RangeRequest{Key: r.Key, RangeEnd: r.End}); err != nil {
		return nil, err
	}
	release, err = s.takeSlot(ctx, slotUser{from: from, key: r.Key, end: r.End, bulk: true}, admission.Ticket{Keys: keys})
	if err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// AwaitTurn implements grpcserver.PacedSource.
func (a *source) AwaitTurn(bytes int, beforeWait func()) (done func()) {
	a.yielder.Yield()
	r := a.slots
	r.beforeWait, r.begun = beforeWait, true
	r.bulk = r.bulk || a.Size() > bulkBytes
	// takeSlot fails only when the member stops.
	done, _ = a.s.takeSlot(context.Background(), r, admission.Ticket{Bytes: bytes})
	return done
}

// takeWalkSlot is takeSlot for locating the given number of keys of a range. A small number of keys needs no
// slot unless it is part of a bulk read. Sorted and filtered ranges take no slot either, because they may run
// for seconds.
func (s *Service) takeWalkSlot(
	ctx context.Context,
	r slotUser,
	o mvcc.RangeOptions,
	keys int,
) (release func(), err error) {
	if keys <= 1 || keys <= smallRange && !r.bulk || o.Filtered() || o.Sorted() {
		return func() {}, nil
	}
	return s.takeSlot(ctx, r, admission.Ticket{Keys: keys})
}

// queuedView takes a read slot for each range of a transaction while it locates the range's keys.
type queuedView struct {
	heldView
	wait context.Context // ends the waits for slots
}

// appliedWait is the total time that the ranges of an applied write may wait for slots. After that they
// proceed without a slot, because a timeout would lose the response.
const appliedWait = time.Second

// ListDeferred implements state.Lister.
func (v *queuedView) ListDeferred(ctx context.Context, l *mvcc.DeferredRange, keep bool) (*mvcc.Listing, error) {
	o, keys := l.Extent()
	release, err := v.s.takeWalkSlot(v.wait, v.slots, o, keys)
	defer release()
	if err != nil && !v.slots.begun {
		return nil, err
	}
	return v.View.ListDeferred(ctx, l, keep)
}
