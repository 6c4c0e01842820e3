package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"keelson/internal/base/clock"
)

const (
	// stalledAfter is the timeout for a connection that makes no progress, and for a file system call.
	stalledAfter = 5 * time.Minute
	dialTimeout  = 10 * time.Second
	// maxErrorBytes limits the body of an S3 error response.
	maxErrorBytes = 1 << 20
)

// transport is an http.Transport for a client that retries requests with the same body. If a busy
// store responds before it has received the whole body, an http.Transport may read the body after
// RoundTrip has returned. The retry would then miss the bytes that the first request still reads.
type transport struct{ *http.Transport }

// RoundTrip implements http.RoundTripper. The body of a failed request is not read afterwards.
func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body == nil {
		return t.Transport.RoundTrip(r)
	}
	body := &requestBody{ReadCloser: r.Body}
	sent := *r
	sent.Body = body
	resp, err := t.Transport.RoundTrip(&sent)
	if err == nil && resp.StatusCode < http.StatusBadRequest {
		return resp, nil
	}
	if err == nil { // body.leave ends the connection, so read the response first
		var text []byte
		text, err = io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
		err = errors.Join(err, resp.Body.Close())
		resp.Body = io.NopCloser(bytes.NewReader(text))
	}
	body.leave()
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// requestBody is a request body whose reads fail once its leave method has been called.
type requestBody struct {
	io.ReadCloser
	mu   sync.Mutex
	left bool
}

func (b *requestBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.left {
		return 0, errors.New("the server has already responded")
	}
	return b.ReadCloser.Read(p)
}

func (b *requestBody) leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.left = true
}

// newTransport returns a transport that closes connections without progress.
func newTransport(c clock.Clock) transport {
	dialer := net.Dialer{Timeout: dialTimeout}
	return transport{&http.Transport{
		Proxy: http.ProxyFromEnvironment,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &progressConn{conn, c}, nil
		},
		TLSHandshakeTimeout: dialTimeout,
		IdleConnTimeout:     time.Minute,
		MaxConnsPerHost:     4,
		DisableCompression:  true,
	}}
}

// progressConn is a connection that fails if no data has been transferred in either direction for
// stalledAfter. Both directions count, because nothing is received while a large part is being sent.
type progressConn struct {
	net.Conn
	clock clock.Clock
}

func (c *progressConn) Read(b []byte) (int, error) {
	if err := c.SetDeadline(c.clock.Now().Add(stalledAfter)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}

func (c *progressConn) Write(b []byte) (int, error) {
	if err := c.SetDeadline(c.clock.Now().Add(stalledAfter)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}
