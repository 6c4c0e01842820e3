package wire

import "io"

// SharedMessage is a reader for a message whose last field consists of encoded elements that are shared with
// other messages. The elements are not copied until Read is called.
type SharedMessage struct {
	pending  []byte   // the bytes to read next
	element  []byte   // the element to read after the pending bytes
	elements [][]byte // the remaining elements
	field    int
	open     [11]byte // tag and length of an element
}

// SizeFraming returns the size of the tag and the length of an element of n bytes.
func SizeFraming(n int) int { return sizeMessage(n) - n }

// Shared returns a reader for the given header followed by the body of m (see AppendBody). It also returns
// the size of that message, not counting the events.
func (m *WatchResponse) Shared(header []byte) (r *SharedMessage, headBytes int) {
	head := *m
	head.Events = nil
	r = &SharedMessage{
		pending:  head.AppendBody(append(make([]byte, 0, 64), header...)),
		elements: m.Events,
		field:    watchEventsField,
	}
	return r, len(r.pending)
}

// SharedLeaderResponse returns a reader for the message that NewLeaderResponse encodes, and the message's size.
func SharedLeaderResponse(h ResponseHeader, kv []byte) (r *SharedMessage, size int) {
	r = &SharedMessage{pending: h.appendField(nil), elements: [][]byte{kv}, field: 2}
	return r, len(r.pending) + sizeMessage(len(kv))
}

// Read implements io.Reader.
func (r *SharedMessage) Read(dst []byte) (n int, err error) {
	for n < len(dst) {
		switch {
		case len(r.pending) > 0:
			k := copy(dst[n:], r.pending)
			r.pending, n = r.pending[k:], n+k
		case len(r.element) > 0:
			r.pending, r.element = r.element, nil
		case len(r.elements) > 0:
			r.element, r.elements = r.elements[0], r.elements[1:]
			r.pending = appendOpen(r.open[:0], r.field, len(r.element))
		case n == 0:
			return 0, io.EOF
		default:
			return n, nil
		}
	}
	return n, nil
}

// Close does nothing. It exists so that SharedMessage implements grpcserver.Source.
func (*SharedMessage) Close() {}
