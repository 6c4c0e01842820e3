package watch

import (
	"sync/atomic"

	"keelson/internal/base/wire"
)

// body holds the events of a response as marshaled mvccpb.Event messages. It is immutable and shared
// by all watchers that receive the same events. The refs field counts the queued responses that refer to it.
type body struct {
	events  [][]byte
	bytes   int   // total size of all events
	framing int32 // size of the events' tags and lengths in a response
	refs    atomic.Int32
	grant   *grant    // pays for the body instead of the pool; usually nil
	solo    [1][]byte // backing array for the events field if there is only one event
}

// newBody returns the body of one event.
func newBody(event []byte) *body {
	b := &body{bytes: len(event), framing: int32(wire.SizeFraming(len(event)))}
	b.solo[0] = event
	b.events = b.solo[:]
	return b
}

// join returns a single body that holds the events of all the given bodies.
func join(parts []*body) *body {
	if len(parts) == 1 {
		return parts[0]
	}
	b := &body{}
	n := 0
	for _, p := range parts {
		n += len(p.events)
	}
	b.events = make([][]byte, 0, n)
	for _, p := range parts {
		b.events = append(b.events, p.events...)
		b.bytes += p.bytes
		b.framing += p.framing
	}
	return b
}

// size returns how much memory b is charged for.
func (b *body) size() int { return bodyBytes + len(b.events)*eventBytes + b.bytes }

// part returns how much of the pool's charge for b falls on one reference. The body may be nil.
func (b *body) part() float64 {
	if b == nil || b.grant != nil {
		return 0
	}
	return float64(b.size()) / float64(b.refs.Load())
}

// hold adds a reference to b for each of the watchers. The first reference charges b to the pool, or else to
// the watchers' streams. If nobody can pay, hold adds nothing and returns false. Hub.mu must be held.
func (h *Hub) hold(b *body, watchers ...*watcher) bool {
	n := int32(len(watchers))
	paid := b.refs.Add(n) > n
	if !paid {
		paid = h.events.tryAdd(b.size())
	}
	if !paid {
		paid = h.billReceivers(watchers, b.size())
	}
	if !paid {
		b.refs.Add(-n)
	}
	return paid
}

// holdGranted adds the only reference to b, and makes the grant pay for it.
func (h *Hub) holdGranted(b *body, g *grant) {
	g.reservation.Add(b.size() - g.bytes)
	b.grant = g
	b.refs.Store(1)
	h.grantedBytes.Add(int64(b.size()))
}

// drop removes n references from b. Removing the last reference releases b's charge.
func (h *Hub) drop(b *body, n int32) {
	if n == 0 || b.refs.Add(-n) > 0 {
		return
	}
	if b.grant == nil {
		h.events.add(-b.size())
		return
	}
	h.grantedBytes.Add(-int64(b.size()))
	b.grant.reservation.Close()
}
