package grpcserver

import (
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// responseBytes is how much of a body is buffered before it is sent. A response that fits gets a
// Content-Length and is sent at once.
const responseBytes = 4 << 10

// responseWriter is the http.ResponseWriter of an httpCall. Only the handler's goroutine uses it.
type responseWriter struct {
	call        *httpCall
	header      http.Header
	headRequest bool // the request method is HEAD, so the body is not sent
	status      int  // 0 until the status is set
	buf         []byte
	length      int  // length of the whole body, whether sent or not
	sent        bool // the headers were sent
}

var (
	_ http.Flusher    = (*responseWriter)(nil)
	_ io.StringWriter = (*responseWriter)(nil)
)

// Header implements http.ResponseWriter.
func (w *responseWriter) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter. It ignores informational statuses (1xx).
func (w *responseWriter) WriteHeader(status int) {
	if w.status == 0 && status >= 200 {
		w.status = status
	}
}

// Write implements http.ResponseWriter. It blocks while too much data is queued for the client.
func (w *responseWriter) Write(p []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	if !bodyAllowed(w.status) {
		return 0, http.ErrBodyNotAllowed
	}
	if w.length == 0 && len(p) > 0 {
		w.detect(p)
	}
	w.length += len(p)
	switch {
	case w.headRequest:
		return len(p), nil
	case len(w.buf)+len(p) <= responseBytes:
		w.buf = append(w.buf, p...)
		return len(p), nil
	}
	if err := w.flush(p, false); err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteString implements io.StringWriter.
func (w *responseWriter) WriteString(s string) (int, error) { return w.Write([]byte(s)) }

// Flush implements http.Flusher.
func (w *responseWriter) Flush() { _ = w.FlushError() }

// FlushError implements http.ResponseController's Flush.
func (w *responseWriter) FlushError() error {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	return w.flush(nil, false)
}

// SetReadDeadline supports http.ResponseController. The stream is reset when the deadline passes.
func (w *responseWriter) SetReadDeadline(at time.Time) error {
	w.call.setDeadline(&w.call.readDeadline, at)
	return nil
}

// SetWriteDeadline does the same as SetReadDeadline. The earlier of the two deadlines applies.
func (w *responseWriter) SetWriteDeadline(at time.Time) error {
	w.call.setDeadline(&w.call.writeDeadline, at)
	return nil
}

func (h *httpCall) setDeadline(which *instant, at time.Time) {
	c := h.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	*which = 0
	if !at.IsZero() {
		*which = max(1, instant(at.Sub(c.srv.time.start)))
	}
	h.timer.deadline = max(h.readDeadline, h.writeDeadline)
	if h.readDeadline > 0 && h.writeDeadline > 0 {
		h.timer.deadline = min(h.readDeadline, h.writeDeadline)
	}
	h.setTimerLocked()
}

// detect sets Content-Type from the beginning of the body, unless that header is already set.
func (w *responseWriter) detect(p []byte) {
	if _, set := w.header["Content-Type"]; !set && !w.sent {
		w.header.Set("Content-Type", http.DetectContentType(p))
	}
}

// bodyAllowed reports whether a response with this status may have a body.
func bodyAllowed(status int) bool {
	return status >= 200 && status != http.StatusNoContent && status != http.StatusNotModified
}

// flush sends the buffered part of the body, and then p. If last is true, it also ends the response.
func (w *responseWriter) flush(p []byte, last bool) error {
	s := &w.call.stream
	c := s.conn
	var block []byte
	if !w.sent {
		block = w.block(last)
	}
	for len(w.buf) > 0 || len(p) > 0 || block != nil || last {
		if err := s.awaitQueueSpace(); err != nil {
			return err
		}
		part := w.buf
		if len(part) == 0 {
			part = p[:min(len(p), sendAheadBytes)]
			p = p[len(part):]
		}
		c.mu.Lock()
		if s.state.closed {
			c.unlockAndNotify()
			return errStreamClosed
		}
		if block != nil {
			s.response.headersSent, w.sent = true, true
			s.response.headersOnly = last && len(part) == 0 && len(p) == 0 && len(w.trailerNames()) == 0
			s.writeHeadersLocked(append(c.mu.headers.begin(), block...), s.response.headersOnly)
			block = nil
		}
		if len(part) > 0 {
			s.writeBodyLocked(part)
		}
		w.buf = w.buf[:0]
		if last && len(p) == 0 {
			last = false
			s.response.trailer = w.trailers()
			s.endResponseLocked(nil)
		}
		c.wakeLocked()
		c.unlockAndNotify()
	}
	return nil
}

// finish ends the response.
func (w *responseWriter) finish() {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	_ = w.flush(nil, true) // it fails only if the client is gone
}

// block encodes the response headers. It adds Content-Length and Date, as net/http does.
func (w *responseWriter) block(last bool) []byte {
	h := w.header
	if last && h.Get("Content-Length") == "" && len(w.trailerNames()) == 0 && (w.length > 0 || !w.headRequest) &&
		bodyAllowed(w.status) {
		h.Set("Content-Length", strconv.Itoa(w.length))
	}
	if _, set := h["Date"]; !set {
		h.Set("Date", w.call.conn.srv.cfg.Clock.Now().UTC().Format(http.TimeFormat))
	}
	fields := make(map[string][]string, len(h))
	later := w.trailerNames()
	for name, values := range h {
		if !strings.HasPrefix(name, http.TrailerPrefix) && !later[name] {
			fields[strings.ToLower(name)] = values
		}
	}
	return appendFields(appendHTTPStatus(nil, w.status), fields)
}

// trailerNames returns the names in the Trailer header.
func (w *responseWriter) trailerNames() map[string]bool {
	names := map[string]bool{}
	for _, list := range w.header["Trailer"] {
		for name := range strings.SplitSeq(list, ",") {
			names[http.CanonicalHeaderKey(strings.TrimSpace(name))] = true
		}
	}
	return names
}

// trailers returns the headers that are sent after the body.
func (w *responseWriter) trailers() map[string][]string {
	announced := w.trailerNames()
	var fields map[string][]string
	for name, values := range w.header {
		rest, late := strings.CutPrefix(name, http.TrailerPrefix)
		if late || announced[name] {
			if fields == nil {
				fields = map[string][]string{}
			}
			fields[strings.ToLower(rest)] = values
		}
	}
	return fields
}
