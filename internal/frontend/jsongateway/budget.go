package jsongateway

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"keelson/internal/base/clock"
)

// budget limits the memory used by JSON outside of the gRPC server, counted in encoded bytes. A request counts
// until its call ends, and a response until the client has read it. Objects that do not fit have to wait.
//
// Requests and responses each have one pool for objects up to the size of a gRPC message and another pool for
// larger objects, so that a few huge objects do not hold up ordinary ones. Small objects never wait.
type budget struct {
	free       int64 // objects up to this size need no grant
	large      int64 // objects above this size are considered huge
	maxRequest int64 // limit for one request, including the cost of its nested objects
	perClient  int64 // size of connection.responses

	requests, hugeRequests   *pool
	responses, hugeResponses *pool
}

const (
	// These sizes are multiples of the longest JSON message, which is 16 MiB by default.
	clientMessages = 2
	poolMessages   = 8
	// Objects up to 1/freeShare of the gRPC message limit (64 KiB by default) need no grant.
	freeShare = 32
	// pieceBytes is the most that is read from a request at once.
	pieceBytes = 64 << 10
	// messageBytes is charged for each JSON object nested in a request, because even "{}" takes about
	// this much memory once decoded.
	messageBytes = 128
)

func newBudget(c clock.Clock, messageLimit int) *budget {
	n := int64(messageLimit)
	return &budget{
		free:          n / escapedBytes / freeShare,
		large:         n / escapedBytes,
		maxRequest:    clientMessages * n,
		perClient:     clientMessages * n,
		requests:      newPool(c, poolMessages*n),
		hugeRequests:  newPool(c, poolMessages*n),
		responses:     newPool(c, poolMessages*n),
		hugeResponses: newPool(c, poolMessages*n),
	}
}

// body wraps the body of a request or WebSocket, and tracks its share of the budget.
type body struct {
	io.ReadCloser
	ctx    context.Context // cancels any wait for memory
	length int64           // length of the whole body, or negative if unknown
	from   *connection
	budget *budget
	// disconnect makes all reads and writes fail. Any goroutine may call it until the end method returns.
	disconnect func()

	// Owned by the goroutine that sends the response.
	response response

	// mu guards the request, because a stream reads it on a goroutine that may outlive the handler.
	mu          sync.Mutex
	object      int64 // size of the object that is being read or whose call is running
	allowed     int64 // the size to which the object may grow with its current grants
	grant, huge *grant
	decoded     bool // the object is complete; whatever follows it is discarded or starts the next one
	over        bool
}

// response is the memory for the message that is being sent to the client.
type response struct {
	bytes       int64
	own, shared *grant // from the connection's pool and from the budget's pool
}

// begin is called before an object is read. It releases the previous object, which its call now owns.
func (b *body) begin() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.releaseRequestLocked()
}

func (b *body) releaseRequestLocked() {
	b.grant.release()
	b.huge.release()
	b.grant, b.huge = nil, nil
	b.object, b.allowed, b.decoded = 0, 0, false
}

// finishObject is called when an object is decoded. It returns the memory that was reserved but not
// needed.
func (b *body) finishObject() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.decoded = true
	if b.huge != nil {
		b.grant.release()
	}
	b.grant.keep(b.object)
	b.huge.keep(b.object)
}

// Read reads part of a JSON object or form. It blocks if the object needs more memory than is available.
func (b *body) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err := b.count(p[:n]); err != nil {
		return 0, err
	}
	return n, err
}

// count charges a piece of input to the current object. Requests that each waited for a little more
// memory could deadlock, so an object reserves everything that it may need at once. An object that
// turns out to be huge waits a second time, which is safe because holders of the huge pool never wait.
func (b *body) count(piece []byte) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.over || b.decoded {
		return nil
	}
	nested := bytes.Count(piece, []byte("{"))
	if b.object == 0 {
		nested = max(0, nested-1)
	}
	b.object += int64(len(piece) + nested*messageBytes)
	if b.object > b.budget.maxRequest {
		return errTooLong
	}
	if b.object <= max(b.allowed, b.budget.free) {
		return nil
	}

	from, to, size := b.budget.requests, &b.grant, b.budget.large
	if b.length >= 0 {
		size = min(size, b.length+b.budget.free) // leave some slack for nested objects
	}
	if max(b.object, b.length) > size {
		from, to, size = b.budget.hugeRequests, &b.huge, b.budget.maxRequest
	}
	b.grant.keep(b.allowed) // the wait is not the client's fault
	b.mu.Unlock()
	g, err := from.acquire(b.ctx, size)
	b.mu.Lock()
	if err != nil {
		return err
	}
	if b.over {
		g.release()
		return context.Canceled
	}
	*to, b.allowed = g, size
	g.startTransfer(max(b.length, b.budget.large), b.disconnect)
	return nil
}

// awaitResponse waits until the request may hold a response of n bytes.
func (b *body) awaitResponse(ctx context.Context, n int64) error {
	if n <= b.budget.free {
		return nil
	}
	own, err := b.from.responses.acquire(ctx, n)
	if err != nil {
		return err
	}
	from := b.budget.responses
	if n > b.budget.large {
		from = b.budget.hugeResponses
	}
	shared, err := from.acquire(ctx, n)
	if err != nil {
		own.release()
		return err
	}
	b.response = response{bytes: n, own: own, shared: shared}
	return nil
}

// startWrite is called before a response is written. The time for converting it does not count
// against the client.
func (b *body) startWrite() {
	r := &b.response
	r.own.startTransfer(r.bytes, b.disconnect)
	r.shared.startTransfer(r.bytes, b.disconnect)
}

func (b *body) releaseResponse() {
	b.response.own.release()
	b.response.shared.release()
	b.response = response{}
}

// end releases all memory that the request holds.
func (b *body) end() {
	b.releaseResponse()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.releaseRequestLocked()
	b.over = true
}

// disconnectHTTP returns the function to use as body.disconnect for an HTTP request.
func disconnectHTTP(w http.ResponseWriter) func() {
	return func() {
		control, past := http.NewResponseController(w), time.Unix(1, 0)
		// These fail only if the connection is closed already.
		_ = control.SetReadDeadline(past)
		_ = control.SetWriteDeadline(past)
	}
}

// writer is a ResponseWriter that tells the budget when a response starts waiting for the client to read it.
type writer struct {
	http.ResponseWriter
	body *body
}

// Write implements http.ResponseWriter.
func (w *writer) Write(p []byte) (int, error) {
	w.body.startWrite()
	return w.ResponseWriter.Write(p)
}

// Flush implements http.Flusher.
func (w *writer) Flush() {
	_ = http.NewResponseController(w.ResponseWriter).Flush() // the next Write returns the error
}

// Unwrap is for http.ResponseController.
func (w *writer) Unwrap() http.ResponseWriter { return w.ResponseWriter }
