package httpserver

import (
	"io"
	"net/http"
	"time"

	"keelson/internal/base/clock"
)

// LimitStalls closes connections that stall: each read of a request body and each write of a response
// must finish within limit. etcd does the same on its peer port. Otherwise a frozen member could hold
// memory forever.
func LimitStalls(next http.Handler, c clock.Clock, limit time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rc := http.NewResponseController(w)
		if r.Body != nil && r.Body != http.NoBody {
			r.Body = &stallingBody{ReadCloser: r.Body, rc: rc, clock: c, limit: limit}
		}
		sw := &stallingWriter{ResponseWriter: w, rc: rc, clock: c, limit: limit}
		defer sw.extend() // allow time to write the end of the response
		next.ServeHTTP(sw, r)
	})
}

// stallingBody sets a deadline for each read.
type stallingBody struct {
	io.ReadCloser
	rc    *http.ResponseController
	clock clock.Clock
	limit time.Duration
}

func (b *stallingBody) Read(p []byte) (n int, err error) {
	// Test recorders do not support deadlines.
	_ = b.rc.SetReadDeadline(b.clock.Now().Add(b.limit))
	if n, err = b.ReadCloser.Read(p); err != nil {
		// Once the body has ended, the server's idle timeout applies instead.
		_ = b.rc.SetReadDeadline(time.Time{})
	}
	return n, err
}

// stallingWriter sets a deadline for each write.
type stallingWriter struct {
	http.ResponseWriter
	rc    *http.ResponseController
	clock clock.Clock
	limit time.Duration
}

func (w *stallingWriter) extend() { _ = w.rc.SetWriteDeadline(w.clock.Now().Add(w.limit)) }

func (w *stallingWriter) Write(p []byte) (int, error) {
	w.extend()
	return w.ResponseWriter.Write(p)
}

// Flush implements http.Flusher.
func (w *stallingWriter) Flush() {
	w.extend()
	_ = w.rc.Flush()
}

// Unwrap lets an http.ResponseController reach the connection.
func (w *stallingWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
