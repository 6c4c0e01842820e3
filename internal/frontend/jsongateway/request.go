package jsongateway

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"google.golang.org/protobuf/proto"

	"keelson/internal/frontend/httpserver"
)

// errTooLong is returned for a JSON object that exceeds the size limit.
var errTooLong = errors.New("a JSON object in the request is too long")

// These are the costs of a request in memory.
const (
	// directFactor multiplies the length of an object that is converted directly. It covers the text, the text
	// without escapes, and the result.
	directFactor = 3
	// decodedFactor applies instead if package json or protojson is involved. Their buffers grow by doubling, and
	// each makes a copy.
	decodedFactor = 6
	// elementBytes is what protojson needs for each nested object, even for "{}", and for each element of a list.
	elementBytes = 128
)

const (
	// pieceBytes is the first buffer for a body, and the most that is written at once.
	pieceBytes = 64 << 10
	// growthFactor is how much the buffer for a body grows at a time. The buffer is not allocated at once,
	// because a client could then hold memory by merely announcing a length.
	growthFactor = 8
)

// requestReader reads the JSON objects of a body and converts them to the wire format. It reserves memory before it
// uses it, and keeps the reservation for the last object until it reads the next one. Only one goroutine at a time
// uses it.
type requestReader struct {
	gateway *Gateway
	schema  *schema
	ctx     context.Context
	held    holding
	body    io.Reader
	length  int64 // of the body; negative if unknown

	decoder *json.Decoder // reads from the requestReader; nil until it is needed
	read    int           // bytes that the decoder has read for the current object
	slot    slot          // held while a large object is being converted, but never while waiting
}

// only returns the request of a method that takes one. An empty body is an empty request, and whatever follows the
// first object is discarded.
func (r *requestReader) only() ([]byte, error) {
	if r.length >= 0 && r.length <= int64(r.gateway.objectLimit) {
		if request, ok := r.direct(); ok {
			return request, nil
		}
	}
	request, err := r.next()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	r.decoder = nil
	_, _ = io.Copy(io.Discard, readerFunc(r.readStarted)) // the request is complete
	return request, nil
}

// peekOnly returns the request if the body is short and has just one. Otherwise next returns all the requests.
func (r *requestReader) peekOnly() ([]byte, bool) {
	if r.length <= 0 || r.length > smallBytes {
		return nil, false
	}
	return r.direct()
}

// direct reads a body of known length and converts it with decodeDirect. If either fails, it returns false and
// leaves the same text and error for the decoder to read.
func (r *requestReader) direct() (request []byte, ok bool) {
	text, err := r.readAll()
	if err == nil && len(text) > smallBytes {
		err = r.held.growTo(r.ctx, directFactor*len(text))
	}
	if err == nil {
		r.slot = r.gateway.slots.take(len(text))
		request, ok = decodeDirect(r.schema, text)
		r.slot.release()
		err = io.EOF
	}
	if !ok {
		r.body = io.MultiReader(bytes.NewReader(text), readerFunc(func([]byte) (int, error) { return 0, err }))
		return nil, false
	}
	r.held.shrinkTo(cap(request))
	return request, true
}

// readAll reads a body of known length.
func (r *requestReader) readAll() (text []byte, err error) {
	for size := pieceBytes; len(text) < int(r.length); size *= growthFactor {
		size = min(size, int(r.length))
		if size > smallBytes {
			if err := r.held.growTo(r.ctx, len(text)+size); err != nil {
				return text, err
			}
		}
		text = append(make([]byte, 0, size), text...)
		n, err := io.ReadFull(r.body, text[len(text):size])
		text = text[:len(text)+n]
		if err != nil {
			return text, err
		}
	}
	return text, nil
}

// next returns the next request, or io.EOF at the end of the body.
func (r *requestReader) next() ([]byte, error) {
	if r.decoder == nil {
		r.decoder = json.NewDecoder(r)
	} else if r.held.bytes > 0 {
		// The old reservation has a time limit for overdrawing, which would make the next overdraft permanent.
		r.held.close()
		r.held = newArrival(r.ctx)
	}
	defer r.slot.release()
	r.read = 0
	var text json.RawMessage
	if err := r.decoder.Decode(&text); err != nil {
		return nil, err
	}
	if r.read > smallBytes { // an idle stream must not keep the decoder's large buffer
		r.replaceDecoder()
	}
	request, ok := decodeDirect(r.schema, text)
	if !ok {
		var err error
		request, err = r.decode(text)
		if err != nil {
			return nil, err
		}
	}
	r.held.shrinkTo(cap(request))
	return request, nil
}

// close drops the buffers together with their charge. A stream stays open after an invalid or unfinished object,
// and must not keep its text.
func (r *requestReader) close() {
	r.decoder, r.body = nil, http.NoBody
	r.held.close()
}

// replaceDecoder continues with a new decoder, which first gets the input that the old one has read ahead.
func (r *requestReader) replaceDecoder() {
	ahead, _ := io.ReadAll(r.decoder.Buffered()) // reading from memory cannot fail
	r.body = io.MultiReader(bytes.NewReader(ahead), r.body)
	r.decoder = json.NewDecoder(r)
}

// decode converts an object with protojson.
func (r *requestReader) decode(text []byte) ([]byte, error) {
	r.slot.release()
	elements := bytes.Count(text, []byte("{")) + bytes.Count(text, []byte(","))
	if len(text)+elements*elementBytes > 2*r.gateway.objectLimit {
		return nil, errTooLong
	}
	if cost := decodedFactor*len(text) + elements*elementBytes; cost > decodedFactor*smallBytes {
		if err := r.held.growTo(r.ctx, cost); err != nil {
			return nil, err
		}
	}
	r.slot = r.gateway.slots.take(len(text))
	m := r.schema.New().Interface()
	if err := unmarshalOptions.Unmarshal(text, m); err != nil {
		return nil, err
	}
	return proto.Marshal(m)
}

// Read feeds the decoder, up to the limit for an object. It holds a slot between calls, because that is when the
// decoder uses the CPU.
func (r *requestReader) Read(p []byte) (n int, err error) {
	r.slot.release()
	if r.read >= r.gateway.objectLimit {
		return 0, errTooLong
	}
	// What is read beyond the end of an object outlives its reservation, so the stream's fixed cost has to cover it.
	p = p[:min(len(p), r.gateway.objectLimit-r.read, smallBytes)]
	if r.read <= smallBytes { // the client may pause between the requests of a stream
		n, err = r.body.Read(p)
	} else {
		n, err = r.readStarted(p)
	}
	r.read += n
	if r.read > smallBytes {
		if err := r.held.growTo(r.ctx, decodedFactor*r.read); err != nil {
			return 0, err
		}
	}
	r.slot = r.gateway.slots.take(r.read)
	return n, err
}

// readStarted reads from a client that must not pause, because its request holds memory.
func (r *requestReader) readStarted(p []byte) (int, error) {
	if r.length >= 0 { // the server knows that the body is unfinished
		return r.body.Read(p)
	}
	return httpserver.ReadStarted(r.ctx, r.body, p)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// form is a body that the mux may read as a form, which it keeps in memory as a whole.
type form struct {
	io.Closer
	requestReader
}

// newForm wraps the body of r.
func (g *Gateway) newForm(r *http.Request) *form {
	ctx := r.Context()
	in := requestReader{gateway: g, ctx: ctx, held: newArrival(ctx), body: r.Body, length: r.ContentLength}
	return &form{Closer: r.Body, requestReader: in}
}

func (f *form) Read(p []byte) (int, error) {
	defer f.slot.release()
	n, err := f.requestReader.Read(p)
	if err != nil { // the form stays in memory while the request is served
		f.held.arrived()
	}
	return n, err
}
