package gateway

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"keelson/internal/clock"
)

// budget limits the memory of JSON outside of the gRPC server, counted in encoded bytes:
//
//	requests  from their first byte to the end of the call; beyond the limit a request is
//	          refused when more of it arrives
//	answers   until the client has read them; beyond the limit a large one is refused
//	          before it is received, or else before it is decoded
//	streams   a large message until the client has read it; beyond the limit it waits (streams.go)
//
// A part of the total is reserved for small ones, so that a few large ones do not block all others.
// A client that stalls for stallTime in the middle is disconnected.
type budget struct {
	clock             clock.Clock
	client, total     int64 // limits of requests, for one client and for all
	little            int64 // what counts as small
	requests, answers atomic.Int64
	// Large messages of streams, up to little and beyond. Each has total bytes.
	streamed, streamedHuge streamPool
}

const (
	// In units of the longest message in JSON, 16 MiB by default.
	clientMessages = 2
	totalMessages  = 8
	littleShare    = 8
	// ownShare is the part of what counts as small that each client may always hold, 64 KiB by
	// default. Otherwise 80 clients could fill the total and the reserve.
	ownShare = 32
	// reserve is a part of the total.
	reserve = 4
	// stallTime is the time for one read within a request, and for one write of pieceBytes.
	stallTime  = 30 * time.Second
	pieceBytes = 64 << 10
	// messageBytes is counted for each JSON object inside a request: "{}" is decoded to so many.
	messageBytes = 128
)

func newBudget(c clock.Clock, messageLimit int) *budget {
	if c == nil {
		c = clock.Real{}
	}
	n := int64(messageLimit)
	total := totalMessages * n
	return &budget{clock: c, client: clientMessages * n, total: total, little: n / littleShare,
		streamed: streamPool{Weighted: semaphore.NewWeighted(total)}, streamedHuge: streamPool{Weighted: semaphore.NewWeighted(total)}}
}

var (
	errTooManyRequests = errors.New("too many unfinished JSON requests")
	errTooManyAnswers  = status.Error(codes.ResourceExhausted, "too many JSON answers wait for their clients to read")
)

// body is the part of the budget that a request or a WebSocket uses.
type body struct {
	io.ReadCloser
	from   *connection
	budget *budget
	// deadline sets the deadline of reads, the zero time for none.
	deadline func(time.Time) error

	// Owned by the goroutine that sends the answer.
	streamed streamedMessage

	mu sync.Mutex
	// Guarded by mu.
	object int64 // bytes of the object being read, or whose call runs
	answer int64
	over   bool
}

// begin is called before an object is read. The one before now belongs to its call.
func (b *body) begin() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.takeLocked(-b.object)
}

// Read reads a piece of an object, or of a form.
func (b *body) Read(p []byte) (int, error) {
	b.mu.Lock()
	inObject := b.object > 0
	b.mu.Unlock()
	if inObject { // between objects there is no deadline
		_ = b.deadline(b.budget.clock.Now().Add(stallTime)) // an error means that deadlines are not supported
		defer func() { _ = b.deadline(time.Time{}) }()
	}
	n, err := b.ReadCloser.Read(p)
	b.mu.Lock()
	defer b.mu.Unlock()
	nested := bytes.Count(p[:n], []byte("{"))
	if !inObject {
		nested = max(0, nested-1)
	}
	if b.takeLocked(int64(n + nested*messageBytes)); !b.mayHoldLocked() {
		return 0, errTooManyRequests
	}
	return n, err
}

func (b *body) takeLocked(n int64) {
	if !b.over {
		b.object += n
		b.from.requestBytes.Add(n)
		b.budget.requests.Add(n)
	}
}

func (b *body) mayHoldLocked() bool {
	mine, all := b.from.requestBytes.Load(), b.budget.requests.Load()
	switch {
	case mine <= b.budget.little/ownShare:
		return true
	case mine <= b.budget.little:
		return all <= b.budget.total+b.budget.total/reserve
	}
	return mine <= b.budget.client && all <= b.budget.total
}

// answers counts an answer of n bytes that has to be sent. A client may hold half of the total. The
// only answer may have any size.
func (b *body) answers(n int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.over {
		return nil
	}
	b.answer += n
	mine, all := b.from.answerBytes.Add(n), b.budget.answers.Add(n)
	if n > b.budget.little/ownShare && mine > max(n, b.budget.total/2) || n > b.budget.little && all > max(n, b.budget.total) {
		b.releaseAnswerLocked(n)
		return errTooManyAnswers
	}
	return nil
}

func (b *body) releaseAnswerLocked(n int64) {
	b.answer -= n
	b.from.answerBytes.Add(-n)
	b.budget.answers.Add(-n)
}

// answerCodec counts an answer before it is decoded, so that a refused one is never copied.
type answerCodec struct {
	encoding.CodecV2
	body    *body
	refusal error // gRPC would turn it into Internal
	counted bool
}

// admits counts the answer at its first call, and reports whether it fits.
func (c *answerCodec) admits(bytes int) bool {
	if !c.counted {
		c.counted, c.refusal = true, c.body.answers(int64(bytes))
	}
	return c.refusal == nil
}

// Name implements encoding.CodecV2. A name would be added to the content type, which clients see.
func (*answerCodec) Name() string { return "" }

// Unmarshal implements encoding.CodecV2.
func (c *answerCodec) Unmarshal(data mem.BufferSlice, v any) error {
	if !c.admits(data.Len()) {
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}

// end releases the request's part.
func (b *body) end() {
	b.releaseStreamed()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.takeLocked(-b.object)
	b.releaseAnswerLocked(b.answer)
	b.over = true
}

// writer sends an answer in pieces with a deadline each.
type writer struct {
	http.ResponseWriter
	control *http.ResponseController
	body    *body
}

// Write implements http.ResponseWriter.
func (w *writer) Write(p []byte) (written int, err error) {
	defer w.mayStall()
	for first := true; first || len(p) > 0 && err == nil; first = false {
		piece := p[:min(len(p), pieceBytes)]
		p = p[len(piece):]
		_ = w.control.SetWriteDeadline(w.body.writeDeadline()) // Write returns the error
		var n int
		n, err = w.ResponseWriter.Write(piece)
		written += n
	}
	return written, err
}

// Flush implements http.Flusher.
func (w *writer) Flush() {
	defer w.mayStall()
	_ = w.control.SetWriteDeadline(w.body.writeDeadline())
	_ = w.control.Flush() // the next Write returns the error
}

// mayStall removes the deadline until the next answer.
func (w *writer) mayStall() { _ = w.control.SetWriteDeadline(time.Time{}) }

// Unwrap is for http.ResponseController.
func (w *writer) Unwrap() http.ResponseWriter { return w.ResponseWriter }
