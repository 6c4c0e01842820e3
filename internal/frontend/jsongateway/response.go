package jsongateway

import (
	"io"
	"sync"

	"google.golang.org/protobuf/proto"

	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
)

// windowBytes is how much of a large response is read from its source at a time.
const windowBytes = 32 << 10

// reflectedFactor multiplies the size of a response that protojson converts. It covers the decoded message and the
// growing buffer of its text.
const reflectedFactor = 16

// These pools hold the buffers of encoders. A large buffer has space for a piece of output and a window of input.
var (
	smallBuffers = sync.Pool{New: func() any { return new([smallBytes]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([pieceBytes + windowBytes]byte) }}
)

// These header values are shared by all responses, and never changed.
var jsonContentType, forwardedContentType = []string{"application/json"}, grpcContentType["content-type"]

// write writes a response as JSON. If line is true, the response is a line of a stream. If write fails, it returns
// a gRPC status, which can still be sent unless the call is broken.
func (c *call) write(r caller.Response, line bool) (err error) {
	out := output{call: c}
	switch {
	case !c.route.direct:
		err = out.reflect(r, line)
	case r.Source == nil && r.Size() <= smallBytes:
		buf := smallBuffers.Get().(*[smallBytes]byte)
		err = out.convert(&encoder{in: r.Encoded(), out: buf[:0]}, line)
		smallBuffers.Put(buf)
	default:
		err = out.convertLarge(r, line)
	}
	if err == nil {
		return nil
	}
	c.broken = out.begun
	return c.cfg.Status(err)
}

// output writes one response.
type output struct {
	*call
	begun bool // a part of the response has been written
}

func (o *output) writePiece(p []byte) error {
	if !o.written {
		header := o.w.Header()
		header["Content-Type"], header["Grpc-Metadata-Content-Type"] = jsonContentType, forwardedContentType
	}
	o.written, o.begun = true, true
	_, err := o.w.Write(p)
	return err
}

// convert runs an encoder whose input and buffers are set.
func (o *output) convert(e *encoder, line bool) error {
	if e.to == nil {
		e.to = o.writePiece
	}
	if line {
		e.out, e.escapeHTML = append(e.out, `{"result":`...), true
	}
	e.message(o.route.response, e.remaining())
	if line {
		e.out = append(e.out, "}\n"...)
	}
	e.flush()
	return e.err
}

// convertLarge converts a response piece by piece. It takes a turn on the CPUs for each piece, and gives the turn up
// while it waits for the client.
func (o *output) convertLarge(r caller.Response, line bool) error {
	e := &encoder{in: r.Encoded()}
	// Sending a response is what frees its memory, so it must not wait for more. Without memory for a large buffer,
	// it is sent in small pieces.
	held := memory.Reserve(o.ctx, memory.Responses)
	defer held.Close()
	if held.TryGrow(pieceBytes + windowBytes) {
		buf := largeBuffers.Get().(*[pieceBytes + windowBytes]byte)
		defer largeBuffers.Put(buf)
		e.out, e.window = buf[:0:pieceBytes], buf[pieceBytes:]
	} else {
		held.Add(2 * smallBytes)
		e.out, e.window = make([]byte, 0, smallBytes), make([]byte, smallBytes)
	}
	if r.Source != nil {
		e.source, e.unread = r.Source, r.Size()
	}
	endTurn := o.awaitTurn(r, cap(e.out))
	defer func() { endTurn() }()
	e.to = func(p []byte) error {
		endTurn()
		endTurn = func() {}
		err := o.writePiece(p)
		if err == nil && e.remaining() > 0 {
			endTurn = o.awaitTurn(r, cap(e.out))
		}
		return err
	}
	return o.convert(e, line)
}

// awaitTurn waits until a piece of r may be converted. A list shares its turns fairly with the lists of gRPC clients.
func (o *output) awaitTurn(r caller.Response, bytes int) (end func()) {
	if paced, ok := r.Source.(grpcserver.PacedSource); ok {
		return paced.AwaitTurn(bytes, func() {})
	}
	slot := o.slots.take(min(r.Size(), pieceBytes))
	return slot.release
}

// reflect converts a response with protojson. Only some responses of keelson.v1.Operations need that.
func (o *output) reflect(r caller.Response, line bool) error {
	held := newHolding(o.ctx, memory.Responses)
	defer held.close()
	if err := held.growTo(o.ctx, reflectedFactor*r.Size()); err != nil {
		return err
	}
	text, err := o.marshal(r, line)
	if err != nil {
		return err
	}
	held.shrinkTo(cap(text))
	return o.writePiece(text)
}

func (o *output) marshal(r caller.Response, line bool) ([]byte, error) {
	slot := o.slots.take(r.Size())
	defer slot.release()
	encoded := r.Encoded()
	if r.Source != nil {
		encoded = make([]byte, r.Size())
		if _, err := io.ReadFull(r.Source, encoded); err != nil {
			return nil, err
		}
	}
	m := o.route.response.New().Interface()
	if err := proto.Unmarshal(encoded, m); err != nil {
		return nil, err
	}
	if !line {
		return marshalOptions.Marshal(m)
	}
	text, err := marshaler.Marshal(map[string]any{"result": m})
	return append(text, '\n'), err
}
