package caller

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc/peer"

	"keelson/internal/base/memory"
)

// ErrWouldBlock is returned for a Call without a context if serving the request would mean waiting or much work. The
// request has had no effect. The caller should pass the result of Call.WithContext to the same function, on a
// goroutine that may block.
var ErrWouldBlock = errors.New("the request needs a goroutine that may block")

// Call describes how one request is to be served. Each request has a single function in the server, which takes a Call
// and ends in one of three ways:
//
//	a Response or an error   the request is finished
//	Pending is set           the Completion will get the response; only without a Context
//	ErrWouldBlock            nothing has happened; only without a Context
//
// The function keeps neither the Call nor the decoded request. With a Context, the request's bytes must stay unchanged
// until the response is released.
type Call struct {
	// Context is nil if the function must not block, because it runs on a connection's reader.
	Context context.Context
	// Client is used only until the function returns. It is nil for the member's own requests.
	Client Client
	// Completion is required if there is no Context.
	Completion Completion
	// Memory is the client's account. If there is a Context, it must carry the same account.
	Memory *memory.Account
	// Scratch is a buffer for a small response. The server may replace it with a larger buffer. The Bytes of the
	// response are valid until the buffer is used again.
	Scratch []byte

	// Pending is set to the request's ID if the response will go to the Completion.
	Pending uint64
	// Counted means that a read must not be counted against the limits, usually because the first attempt was.
	Counted bool
	// Large is set once a read has turned out to need a source, so that the next attempt does not find out again.
	Large bool
}

// Blocking returns a Call that waits for its response, on behalf of the client of ctx.
func Blocking(ctx context.Context) *Call {
	c := new(Call).WithContext(ctx)
	return &c
}

// WithContext returns the Call with which to repeat a request that returned ErrWouldBlock. The context must
// describe the same client.
func (c *Call) WithContext(ctx context.Context) Call {
	return Call{
		Context: ctx, Client: FromContext(ctx), Memory: memory.FromContext(ctx),
		Counted: c.Counted, Large: c.Large,
	}
}

// MayBlock reports whether the function that serves the call may wait.
func (c *Call) MayBlock() bool { return c.Context != nil }

// Peer returns the client's end of its connection, or nil for the member's own requests.
func (c *Call) Peer() *peer.Peer {
	if c.Client == nil {
		return nil
	}
	return c.Client.Peer()
}

// Completion receives the response to a request for which no goroutine waits.
type Completion interface {
	// Respond delivers the response or, if err is not nil, the error. It is the last call on the Completion, and is
	// made once, on any goroutine. The response's Bytes are valid only during the call. Respond must not block unless
	// the response is a source, which always has a goroutine of its own.
	Respond(r Response, err error)
	// Keep is called while the request is being admitted. The raw argument is a copy of the request's bytes that stays
	// unchanged until Respond returns.
	Keep(raw []byte)
	// Flusher returns what to flush after all responses of a batch have been delivered.
	Flusher() Flusher
}

// Flusher sends the buffered responses of many Completions at once.
type Flusher interface{ Flush() }

// Batch delivers responses to Completions and flushes them together. The zero value is an empty batch.
type Batch struct {
	flushers []Flusher // nearly always has one element
}

// Respond delivers a response. The agreed argument is the time at which the wait for raft ended; see Timed.
func (b *Batch) Respond(to Completion, agreed time.Time, r Response, err error) {
	if t, ok := to.(Timed); ok {
		t.Agreed(agreed)
	}
	if f := to.Flusher(); !slices.Contains(b.flushers, f) {
		b.flushers = append(b.flushers, f)
	}
	to.Respond(r, err)
}

// Flush sends the responses and empties the batch.
func (b *Batch) Flush() {
	for _, f := range b.flushers {
		f.Flush()
	}
	clear(b.flushers)
	b.flushers = b.flushers[:0]
}
