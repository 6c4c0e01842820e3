package grpcserver

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"runtime/debug"
	"strings"

	"go.uber.org/zap"
	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// httpCall is an HTTP request that is not gRPC. Its body is buffered until the handler reads it. The
// stream's flow-control window bounds the size of that buffer.
type httpCall struct {
	stream

	// Guarded by conn.mu.
	body            []byte
	bodyErr         error         // returned once the body is consumed; nil while more data may arrive
	readable        chan struct{} // closed to wake a blocked Read; nil if no Read is blocked
	bodyClosed      bool          // the handler has closed the body
	expectsContinue bool          // the client waits for status 100 before it sends the body
	// These deadlines are set through http.ResponseController. Zero means no deadline.
	readDeadline, writeDeadline instant

	run func() // runs the handler
}

// openHTTP runs the http.Handler on a goroutine of its own, as soon as there is memory for it.
func (c *conn) openHTTP(id uint32, h *requestHeaders, endStream bool) error {
	req, err := c.request(h, endStream)
	if err != nil {
		return c.respondHeadersOnly(
			id,
			"",
			&rejection{http.StatusBadRequest, status.New(codes.Internal, err.Error())},
			endStream,
		)
	}
	call := &httpCall{expectsContinue: strings.EqualFold(req.Header.Get("Expect"), "100-continue")}
	call.response.http = true
	s := &call.stream
	s.receiver, s.state.pending = call, true
	if !endStream {
		req.Body = (*httpBody)(call)
	} else {
		call.bodyErr = io.EOF
	}
	c.addStream(s, id, h, endStream)
	c.mu.Lock()
	defer c.unlockAndNotify()
	if s.state.closed {
		return nil
	}
	ctx := context.WithValue(s.contextLocked(), http.LocalAddrContextKey, c.nc.LocalAddr())
	call.run = func() {
		defer call.ended()
		w := &responseWriter{call: call, header: http.Header{}, headRequest: req.Method == http.MethodHead}
		w.serve(c.srv.cfg.HTTP, req.WithContext(ctx))
	}
	c.mu.calls.deferred.push(s) // the reader starts it after this batch of frames
	return nil
}

// ended is called when the handler has returned.
func (h *httpCall) ended() {
	c := h.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	h.handlerEndedLocked()
	c.resumeCallsLocked()
}

// request converts request headers to an http.Request.
func (c *conn) request(h *requestHeaders, endStream bool) (*http.Request, error) {
	target := &url.URL{Path: h.path}
	if h.path != "*" {
		var err error
		if target, err = url.ParseRequestURI(h.path); err != nil {
			return nil, fmt.Errorf("bad :path %q", h.path)
		}
	}
	header := make(http.Header, len(h.fields))
	for i := range h.fields {
		f := &h.fields[i]
		switch {
		case f.IsPseudo() || f.Name == "host":
		case f.Name == "cookie" && header.Get("Cookie") != "":
			header.Set("Cookie", header.Get("Cookie")+"; "+f.Value)
		default:
			header.Add(f.Name, f.Value)
		}
	}
	length := h.contentLength
	if endStream {
		length = 0
	}
	return &http.Request{
		Method: h.method, URL: target, RequestURI: h.path, Host: h.authority, Header: header,
		Proto: "HTTP/2.0", ProtoMajor: 2, Body: http.NoBody, ContentLength: length,
		RemoteAddr: c.nc.RemoteAddr().String(), TLS: c.tls,
	}, nil
}

// serve runs the handler and ends the response. If the handler panics, only its stream is reset, as
// in net/http.
func (w *responseWriter) serve(h http.Handler, req *http.Request) {
	defer func() {
		reason := recover()
		if reason == nil {
			return
		}
		c := w.call.conn
		if reason != http.ErrAbortHandler {
			c.srv.cfg.Logger.Error("an HTTP handler panicked", zap.String("path", req.URL.Path),
				zap.Any("panic", reason), zap.ByteString("stack", debug.Stack()))
		}
		c.mu.Lock()
		defer c.unlockAndNotify()
		w.call.resetLocked(http2.ErrCodeInternal, errCanceled)
	}()
	h.ServeHTTP(w, req)
	w.finish()
	_ = (*httpBody)(w.call).Close() // Close never fails
}

// receiveBody adds the content of a DATA frame to the body.
func (h *httpCall) receiveBody(b []byte) {
	c := h.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	if h.bodyClosed { // the handler has stopped reading
		h.updateWindowLocked(0)
		return
	}
	h.body = append(h.body, b...)
	h.recv.unread += len(b)
	h.wakeReaderLocked()
}

func (h *httpCall) wakeReaderLocked() {
	if h.readable != nil {
		close(h.readable)
		h.readable = nil
	}
}

func (h *httpCall) message([]byte) *status.Status { return nil }

func (h *httpCall) retain() {}

// halfClosed implements messageReceiver.
func (h *httpCall) halfClosed() *status.Status {
	h.endBody(io.EOF)
	return nil
}

// closed implements messageReceiver.
func (h *httpCall) closed(err error) {
	if err == nil {
		err = errCanceled
	}
	h.endBody(err)
}

func (h *httpCall) endBody(err error) {
	c := h.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.bodyErr == nil {
		h.bodyErr = err
	}
	h.wakeReaderLocked()
}

// httpBody is the Body of the http.Request.
type httpBody httpCall

// Read implements io.Reader.
func (b *httpBody) Read(p []byte) (int, error) {
	c := b.conn
	for {
		c.mu.Lock()
		switch {
		case b.bodyClosed:
			c.mu.Unlock()
			return 0, http.ErrBodyReadAfterClose
		case len(b.body) > 0:
			n := copy(p, b.body)
			b.body = b.body[n:]
			if len(b.body) == 0 {
				b.body = nil
			}
			b.consumedLocked(n)
			c.unlockAndNotify()
			return n, nil
		case b.bodyErr != nil:
			c.mu.Unlock()
			return 0, b.bodyErr
		}
		if b.expectsContinue && !b.response.headersSent && !b.state.closed {
			b.expectsContinue = false
			block := appendHTTPStatus(c.mu.headers.begin(), http.StatusContinue)
			b.writeHeadersLocked(block, false)
			c.wakeLocked()
		}
		if !b.recv.keepWindow { // the handler has the memory for what it reads
			b.recv.keepWindow = true
			b.updateWindowLocked(0)
		}
		if b.readable == nil {
			b.readable = make(chan struct{})
		}
		wait := b.readable
		c.unlockAndNotify()
		<-wait // closed at the latest when the stream is closed
	}
}

// Close implements io.Closer.
func (b *httpBody) Close() error {
	c := b.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	b.bodyClosed, b.body = true, nil
	b.consumedLocked(b.recv.unread)
	return nil
}
