package watch

import (
	"sync/atomic"

	"keelson/internal/base/wire"
)

// body holds the events of a response as marshaled mvccpb.Event messages. It is immutable and shared
// by all watchers that receive the same events. The refs field counts the queued responses that refer to it.
type body struct {
	events    [][]byte
	bytes     int   // total size of all events
	framing   int32 // size of the events' tags and lengths in a response
	refs      atomic.Int32
	chargedTo *client   // the client whose historyBytes include this body, or nil
	solo      [1][]byte // backing array for the events field if there is only one event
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

// hold adds n references to b. The first reference charges b to the hub's total.
func (h *Hub) hold(b *body, n int32) {
	if b.refs.Add(n) == n {
		h.count(b, int64(b.bytes))
	}
}

// drop removes n references from b. Removing the last reference releases b's charge.
func (h *Hub) drop(b *body, n int32) {
	if n > 0 && b.refs.Add(-n) == 0 {
		h.count(b, -int64(b.bytes))
	}
}

func (h *Hub) count(b *body, bytes int64) {
	if b.chargedTo != nil {
		b.chargedTo.historyBytes.Add(bytes)
	}
	if now := h.queuedBytes.Add(bytes); (now >= h.cfg.TotalBytes) != (now-bytes >= h.cfg.TotalBytes) {
		h.wakeTimekeeper() // see handlePressure
	}
}
