package rafthttp

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/socket"
)

// idleLimit is how long an idle connection is kept for the next POST. It is shorter than the five seconds
// after which etcd closes the connection, and longer than the four seconds between probes.
const idleLimit = 4500 * time.Millisecond

// wireBuffer is the buffer size of outgoing connections.
const wireBuffer = 64 << 10

// guardedConn sets a deadline for each write, and for each read if the read field is not 0. Deadlines use
// the real clock.
type guardedConn struct {
	net.Conn
	read, write time.Duration // 0 means no deadline
}

func (c guardedConn) Read(b []byte) (int, error) {
	if c.read > 0 {
		if err := c.Conn.SetReadDeadline(deadline(c.read)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Read(b)
}

func (c guardedConn) Write(b []byte) (int, error) {
	if err := c.Conn.SetWriteDeadline(deadline(c.write)); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

// deadline returns the real time d from now.
func deadline(d time.Duration) time.Time { return clock.Real{}.Now().Add(d) }

// tripper is an HTTP client for members, over TCP or Unix sockets. For the latter the URL's host is
// the name of the socket.
type tripper struct{ tcp, unix *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t tripper) RoundTrip(req *http.Request) (*http.Response, error) {
	scheme := ""
	switch req.URL.Scheme {
	case "unix":
		scheme = "http"
	case "unixs":
		scheme = "https"
	default:
		return t.tcp.RoundTrip(req)
	}
	req = req.Clone(req.Context())
	req.URL.Scheme = scheme
	return t.unix.RoundTrip(req)
}

func (t tripper) closeIdle() {
	t.tcp.CloseIdleConnections()
	t.unix.CloseIdleConnections()
}

// renewingTripper replaces its tripper whenever Config.TLS returns another configuration, because the TLS
// configuration of an http.Transport cannot change. Running requests and streams keep their connections.
type renewingTripper struct {
	cfg   Config
	build func(Config) tripper

	mu      sync.Mutex
	tls     *tls.Config // the configuration from which current was built, or an earlier one
	current tripper
}

func renewing(cfg Config, build func(Config) tripper) *renewingTripper {
	r := &renewingTripper{cfg: cfg, build: build}
	if cfg.TLS != nil {
		r.tls = cfg.TLS()
	}
	r.current = build(cfg)
	return r
}

// RoundTrip implements http.RoundTripper.
func (r *renewingTripper) RoundTrip(req *http.Request) (*http.Response, error) {
	return r.get().RoundTrip(req)
}

func (r *renewingTripper) closeIdle() { r.get().closeIdle() }

// renew makes later requests use new connections.
func (r *renewingTripper) renew() {
	r.mu.Lock()
	r.tls = nil
	r.mu.Unlock()
	r.get()
}

func (r *renewingTripper) get() tripper {
	if r.cfg.TLS == nil {
		return r.current // It never changes.
	}
	r.mu.Lock()
	current, previous := r.current, r.current
	latest := r.cfg.TLS()
	if latest != r.tls {
		current = r.build(r.cfg)
		r.tls, r.current = latest, current
	}
	r.mu.Unlock()
	if current != previous {
		previous.closeIdle()
	}
	return current
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// dialUntil wraps a dial function so that it gives up when the given context ends. net/http keeps dialing after
// the request that needed the connection has been canceled, so a dial could otherwise outlive the Transport.
func dialUntil(life context.Context, dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		// context.AfterFunc would do, but a context cancels its children in an order that depends on their
		// addresses once it has more than eight, and then the simulator cannot replay a seed.
		go func() {
			select {
			case <-life.Done():
				cancel()
			case <-ctx.Done():
			}
		}()
		return dial(ctx, network, address)
	}
}

// newStreamTripper returns the client for streams, and for probes with new connections. A silent
// connection is closed after ReadTimeout.
func newStreamTripper(cfg Config) tripper { return newTripper(cfg, cfg.ReadTimeout, 0) }

// newPipelineTripper returns the client for single requests. Each request has an overall deadline, so
// reads need none.
func newPipelineTripper(cfg Config) tripper { return newTripper(cfg, 0, 16) }

// maxRequestConns limits the connections to one member for the requests of package peerapi. Further
// requests wait for a free connection.
const maxRequestConns = 1024

// newRequestTripper returns the client for the requests of package peerapi. An etcd leader needs a
// connection for each lease renewal in flight, and a TLS handshake costs far more than a renewal, so
// every connection is kept until it has been idle for idleLimit.
func newRequestTripper(cfg Config) tripper {
	t := newTripper(cfg, 0, maxRequestConns)
	for _, tr := range []*http.Transport{t.tcp, t.unix} {
		tr.MaxConnsPerHost = maxRequestConns
		tr.ReadBufferSize, tr.WriteBufferSize = 0, 0 // the small defaults
	}
	return t
}

// newSnapshotTripper returns the client for snapshots. It keeps no connections, because a snapshot
// cannot be repeated when a kept connection turns out to be closed.
func newSnapshotTripper(cfg Config) tripper { return newTripper(cfg, 0, 0) }

// newTripper returns a client. The read argument is the timeout for each read, or 0 for none, and the kept
// argument is the maximum number of idle connections per host.
func newTripper(cfg Config, read time.Duration, kept int) tripper {
	t := tripper{newTransport(cfg, read, kept), newTransport(cfg, read, kept)}
	t.unix.Proxy = nil
	dial := t.unix.DialContext
	t.unix.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
		return dial(ctx, "unix", address)
	}
	return t
}

func newTransport(cfg Config, read time.Duration, kept int) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	if kept == 0 {
		kept = -1 // 0 would mean two
	}
	tr := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		TLSHandshakeTimeout: 10 * time.Second,
		Protocols:           protocols,
		DisableCompression:  true,
		ReadBufferSize:      wireBuffer,
		WriteBufferSize:     wireBuffer,
		MaxIdleConnsPerHost: kept,
		IdleConnTimeout:     idleLimit,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, cfg.DialTimeout)
			defer cancel()
			conn, err := cfg.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return guardedConn{Conn: socket.Wrap(conn), read: read, write: cfg.WriteTimeout}, nil
		},
	}
	if cfg.TLS != nil {
		tr.TLSClientConfig = cfg.TLS().Clone()
		tr.TLSClientConfig.NextProtos = nil // etcd would choose h2 and not support it
	}
	return tr
}
