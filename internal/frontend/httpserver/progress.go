package httpserver

import (
	"context"
	"io"
	"net/http"
	"sync"
	"time"

	"keelson/internal/base/clock"
)

// progressBytes is how much a client has to send or read for it to count as progress. Less is a trickle.
const progressBytes = 128 << 10

// exchange measures how long a connection or a request has been waiting for its client. The memory budget aborts
// an exchange that is stalled, but only if other clients need its memory.
type exchange struct {
	clock clock.Clock
	abort func() // makes all reads and writes fail

	mu               sync.Mutex
	upload, download transfer
}

// transfer is one direction of an exchange.
type transfer struct {
	since  time.Time     // when the current read or write began; zero if there is none
	waited time.Duration // spent in earlier reads or writes since the last progress
	bytes  int           // moved since the last progress
}

// newStreamExchange returns the exchange of an HTTP/2 request.
func newStreamExchange(c clock.Clock, w http.ResponseWriter) *exchange {
	return &exchange{clock: c, abort: func() {
		control, past := http.NewResponseController(w), time.Unix(1, 0)
		// These fail only if the stream has ended already.
		_ = control.SetReadDeadline(past)
		_ = control.SetWriteDeadline(past)
	}}
}

func (x *exchange) begin(t *transfer) {
	x.mu.Lock()
	defer x.mu.Unlock()
	t.since = x.clock.Now()
}

func (x *exchange) end(t *transfer, bytes int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !t.since.IsZero() {
		t.waited += x.clock.Now().Sub(t.since)
	}
	t.since = time.Time{}
	t.bytes += bytes
	if t.bytes >= progressBytes {
		*t = transfer{}
	}
}

// restart forgets the waits of earlier requests.
func (x *exchange) restart() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.upload, x.download = transfer{}, transfer{}
}

func (x *exchange) isStalled(patience time.Duration) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := x.clock.Now()
	return x.download.exceeds(now, patience) || x.upload.exceeds(now, patience)
}

func (t *transfer) exceeds(now time.Time, patience time.Duration) bool {
	return !t.since.IsZero() && t.waited+now.Sub(t.since) >= patience
}

func (x *exchange) read(r io.Reader, p []byte) (int, error) {
	x.begin(&x.upload)
	n, err := r.Read(p)
	x.end(&x.upload, n)
	return n, err
}

// write writes p in pieces, so that progress shows during a long write.
func (x *exchange) write(w io.Writer, p []byte) (written int, err error) {
	for {
		x.begin(&x.download)
		n, err := w.Write(p[written:min(len(p), written+progressBytes)])
		x.end(&x.download, n)
		written += n
		if err != nil || written == len(p) {
			return written, err
		}
	}
}

// exchangeKey is the context key for the *exchange of an HTTP/2 request.
type exchangeKey struct{}

// ReadStarted reads from r, which yields the rest of a message that the client of ctx has begun to send. The time
// that it blocks counts as a stall. It is for WebSockets and bodies of unknown length, where only the handler knows
// whether the client is in the middle of a message. Bodies of known length are always read this way.
func ReadStarted(ctx context.Context, r io.Reader, p []byte) (int, error) {
	if x, ok := ctx.Value(exchangeKey{}).(*exchange); ok {
		return x.read(r, p)
	}
	if c, ok := ctx.Value(accountedKey{}).(*accounted); ok {
		return c.socket.read(r, p)
	}
	return r.Read(p)
}

// timedBody is the body of a request whose length is known.
type timedBody struct {
	io.ReadCloser
	exchange *exchange
}

func (b *timedBody) Read(p []byte) (int, error) { return b.exchange.read(b.ReadCloser, p) }

// timedWriter is the response to an HTTP/2 request, which can wait for flow control while the socket is writable.
type timedWriter struct {
	http.ResponseWriter
	exchange *exchange
}

func (w *timedWriter) Write(p []byte) (int, error) { return w.exchange.write(w.ResponseWriter, p) }

// Flush implements http.Flusher.
func (w *timedWriter) Flush() { _ = w.FlushError() }

// FlushError implements http.ResponseController's Flush.
func (w *timedWriter) FlushError() error {
	w.exchange.begin(&w.exchange.download)
	defer w.exchange.end(&w.exchange.download, 0)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Unwrap lets an http.ResponseController reach the stream.
func (w *timedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
