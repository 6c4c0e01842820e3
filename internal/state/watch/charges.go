package watch

import (
	"maps"
	"math"
	"slices"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/memory"
)

// This file charges streams, watchers and queued events to the memory budget.
//
// Events are shared, so they are first charged to the hub's pool, once, whoever receives them. The timekeeper then
// bills each stream for its part of the events that are still queued: a thousand readers of an event pay a
// thousandth each, and the last one that has not read it pays for all of it. A stream's bill is subtracted from
// the pool, and returns to the pool when the stream has sent everything.
//
// While memory is short the pool does not grow. An event is then queued only if its receivers can be billed for
// it at once. Otherwise they read it from history, where they wait for memory; see grant.go.

// accountName is the client that owns the hub's account in the budget's reports.
const accountName = base.WatchEventsClient

// These are the sizes of the hub's objects. TestFixedCosts compares the first two with the heap.
const (
	// streamBytes is a stream without watchers, including what its owner keeps for it.
	streamBytes = 1024
	// watcherBytes is a watcher without its keys, including its entries in indexes and two slots in the queue.
	watcherBytes = 384
	// controlBytes is a control response without its cancel reason.
	controlBytes = 96
	// bodyBytes is a body without events, and eventBytes is what each event adds besides its encoding.
	bodyBytes, eventBytes = 80, 32
)

const (
	// billInterval is the time between bills while events stay queued.
	billInterval = time.Second
	// retryInterval replaces billInterval while memory is short. It is also the delay of Stream.RetryLater.
	retryInterval = 100 * time.Millisecond
)

// Bytes returns how much memory the requested watcher is charged for.
func (r *CreateRequest) Bytes() int { return memory.Resident(watcherBytes) + len(r.Key) + len(r.End) }

func (r *Response) controlBytes() int { return controlBytes + len(r.CancelReason) }

// chargeLocked charges n more bytes to the stream's account, unless the stream is closed. Stream.mu must be held.
func (s *Stream) chargeLocked(n int) {
	if !s.closed {
		s.charged += n
		s.account.Add(memory.Watches, n)
	}
}

func (s *Stream) charge(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.chargeLocked(n)
}

// queueBytesLocked returns the size of a queue with the given number of slots, without the slots that the
// fixed costs include.
func (s *Stream) queueBytesLocked(slots int) int {
	return max(0, slots-s.keepSlotsLocked()) * responseBytes
}

// chargeQueueLocked updates the charge for the queue's buffer after its size has changed.
func (s *Stream) chargeQueueLocked() {
	bytes := s.queueBytesLocked(s.queue.cap())
	s.chargeLocked(bytes - s.queueCharge)
	s.queueCharge = bytes
}

// mayGrowQueueLocked reports whether there is memory to double the queue's buffer.
func (s *Stream) mayGrowQueueLocked() bool {
	more := s.queueBytesLocked(2*s.queue.cap()) - s.queueCharge
	return more <= 0 || s.account.Fits(more)
}

// billReceivers bills the watchers' streams for n bytes that they share, and reports whether they could pay. The first
// stream usually pays for everything, which is cheapest. Otherwise the cost is split, so that many small clients can
// receive a large event, and any stream that can pays for those that cannot.
func (h *Hub) billReceivers(watchers []*watcher, n int) bool {
	left := n - watchers[0].stream.tryBill(n)
	for _, split := range [...]bool{true, false} {
		for rest := watchers; len(rest) > 0 && left > 0; {
			s, same := rest[0].stream, 1
			for same < len(rest) && rest[same].stream.account == s.account {
				same++
			}
			part := left
			if split {
				part = (left*same + len(rest) - 1) / len(rest)
			}
			left -= s.tryBill(part)
			rest = rest[same:]
		}
	}
	if left > 0 {
		h.events.add(left - n) // what has been paid is a credit until the next bill
	}
	return left == 0
}

// tryBill adds n bytes to the stream's bill if its account can grow. It returns n if it did, and otherwise 0.
func (s *Stream) tryBill(n int) int {
	paid := s.account.TryGrow(memory.Watches, n)
	if !paid {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.billed += n
	return n
}

// moveToStream moves a charge of n bytes from the pool to the stream's account, or back if n is negative. It releases
// before it charges, so that the budget never sees the bytes twice.
func (s *Stream) moveToStream(n int) {
	if n > 0 {
		s.hub.events.add(-n)
		s.account.Add(memory.Watches, n)
	} else if n < 0 {
		s.account.Add(memory.Watches, n)
		s.hub.events.add(-n)
	}
}

// bill charges the stream for its part of the events that it holds, and reports whether it holds any.
func (s *Stream) bill() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var sum float64
	for i := range s.queue.len() {
		sum += s.queue.at(i).body.part()
	}
	for _, b := range s.sending {
		sum += b.part()
	}
	bill := int(math.Ceil(sum))
	s.moveToStream(bill - s.billed)
	s.billed = bill
	return bill > 0
}

// eventsGrew makes the timekeeper bill the streams, which it does sooner if memory is short.
func (h *Hub) eventsGrew(short bool) {
	wake := !h.mustBill.Swap(true)
	if short && !h.short.Load() {
		h.short.Store(true)
		wake = true
	}
	if wake {
		h.wakeTimekeeper()
	}
}

// billStreams bills all streams if that is due. It returns the time until it should run again, or 0 if no events stay
// queued. The timekeeper calls it.
func (h *Hub) billStreams() time.Duration {
	if !h.mustBill.Load() {
		return 0
	}
	interval := billInterval
	if h.short.Load() {
		interval = retryInterval
	}
	now := h.cfg.Clock.Now()
	if wait := h.billedAt.Add(interval).Sub(now); wait > 0 {
		return wait
	}
	h.billedAt = now
	h.short.Store(false)
	h.mustBill.Store(false)
	h.mu.Lock()
	streams := slices.Collect(maps.Keys(h.streams))
	h.mu.Unlock()
	for _, s := range streams {
		holds := s.bill()
		if holds {
			h.mustBill.Store(true)
		}
	}
	if !h.mustBill.Load() {
		return 0
	}
	return billInterval
}

// RetryLater makes the hub call the owner's Retry method once, after a short delay. The owner of a stream uses it
// while requests wait for memory. They cannot wait in the budget, which would let them overdraw it for good.
func (s *Stream) RetryLater() {
	h := s.hub
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.closed {
		return
	}
	if len(h.retrying) == 0 {
		h.retryAt = h.cfg.Clock.Now().Add(retryInterval)
		h.wakeTimekeeper()
	}
	h.retrying = append(h.retrying, s)
}

// retryStreams calls the owners that asked for it, if that is due. It returns the time until it should run again, or 0
// if no owner is waiting. The timekeeper calls it.
func (h *Hub) retryStreams() time.Duration {
	h.mu.Lock()
	streams := h.retrying
	if len(streams) == 0 {
		h.mu.Unlock()
		return 0
	}
	now := h.cfg.Clock.Now()
	if wait := h.retryAt.Sub(now); wait > 0 {
		h.mu.Unlock()
		return wait
	}
	h.retrying = nil
	h.mu.Unlock()
	for _, s := range streams {
		s.owner.Retry(now)
	}
	return 0
}
