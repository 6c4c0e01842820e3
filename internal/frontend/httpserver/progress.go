package httpserver

import (
	"context"
	"io"
	"sync"
	"time"

	"keelson/internal/base/clock"
)

// progressBytes is how much a client has to send or read for it to count as progress. Less is a trickle.
const progressBytes = 128 << 10

// exchange measures how long a connection has been waiting for its client. The memory budget closes
// a connection that is stalled, but only if other clients need its memory.
type exchange struct {
	clock clock.Clock

	mu               sync.Mutex
	upload, download transfer
}

// transfer is one direction of an exchange.
type transfer struct {
	since  time.Time     // when the current read or write began; zero if there is none
	waited time.Duration // spent in earlier reads or writes since the last progress
	bytes  int           // moved since the last progress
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

// ReadStarted reads from r, which yields the rest of a message that the client of ctx has begun to send. The time
// that it blocks counts as a stall. It is for WebSockets and bodies of unknown length, where only the handler knows
// whether the client is in the middle of a message. Bodies of known length are always read this way.
func ReadStarted(ctx context.Context, r io.Reader, p []byte) (int, error) {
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
