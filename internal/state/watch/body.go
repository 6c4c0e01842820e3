package watch

import (
	"sync/atomic"

	"keelson/internal/base/wire"
)

// body is the events of a response: marshalled mvccpb.Event messages. It is immutable and shared by
// all watchers with the same events. refs counts the queued responses with it.
type body struct {
	events    [][]byte
	bytes     int   // of all events
	framing   int32 // bytes of their tags and lengths in a response
	refs      atomic.Int32
	chargedTo *client   // counts it as history; nil: none
	solo      [1][]byte // memory of events if there is one
}

// newBody returns the body of one event.
func newBody(event []byte) *body {
	b := &body{bytes: len(event), framing: int32(wire.SizeFraming(len(event)))}
	b.solo[0] = event
	b.events = b.solo[:]
	return b
}

// join returns one body with the events of parts.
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

// hold counts n more queued responses with b.
func (h *Hub) hold(b *body, n int32) {
	if b.refs.Add(n) == n {
		h.count(b, int64(b.bytes))
	}
}

// drop counts n queued responses less with b.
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
