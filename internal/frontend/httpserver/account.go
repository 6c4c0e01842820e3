package httpserver

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc/peer"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
)

// These are estimates of what a connection costs.
const (
	// acceptedBytes covers the goroutine that detects the protocol.
	acceptedBytes = 6 << 10
	// tlsBytes covers the state and the record buffers of TLS.
	tlsBytes = 24 << 10
	// httpBytes covers net/http's goroutines and buffers, and a request with ordinary headers.
	httpBytes = 24 << 10

	// headerLineBytes is what a parsed header line costs in addition to its text.
	headerLineBytes = 100
	// headerFactor is the most that one byte of headers or of a TLS handshake costs once it is parsed. TLS hides
	// the lines, so bytes are charged as if each line had only five of them until the headers are complete.
	headerFactor = headerLineBytes / 5
	// ordinaryHeaderBytes is how much of a handshake or of headers is read without waiting for memory.
	ordinaryHeaderBytes = 6 << 10
	// headerPieceBytes limits each read of headers, because bytes are charged only after they have been read.
	headerPieceBytes = 4 << 10
)

// accounted is a client's connection, below TLS, together with its memory account. It implements memory.Owner.
type accounted struct {
	net.Conn
	clock   clock.Clock
	account *memory.Account
	socket  exchange // also stands for the current request
	// passive is set before the connection is handed to the gRPC server, which keeps an account of its own.
	passive bool

	mu struct {
		sync.Mutex
		// inHeaders is set from the end of one request until the headers of the next one are complete.
		inHeaders bool
		headers   *memory.Reservation // nil until the headers need a second read
		read      int                 // bytes of the current headers
		charged   int                 // how many of those bytes the reservation covers

		requests int                // running handlers
		traffic  grpcserver.Account // may be nil
		cancel   context.CancelFunc // ends the requests; may be nil
		evicted  bool
		closed   bool
	}
}

// openAccount wraps a new connection, unless the Front has no budget.
func (f *Front) openAccount(nc net.Conn) (net.Conn, *accounted) {
	if f.cfg.Memory == nil {
		return nc, nil
	}
	c := &accounted{Conn: nc, clock: f.cfg.Clock}
	c.socket.clock = c.clock
	c.mu.inHeaders = true
	c.mu.Lock() // the budget may call Evict at once
	c.account = f.cfg.Memory.Open(memory.Host(nc.RemoteAddr()), memory.Resident(acceptedBytes), c)
	c.mu.Unlock()
	if l := limitedBelow(nc); l != nil {
		l.closeThrough(c)
	}
	return c, c
}

// accountedBelow unwraps c until it finds its *accounted. It returns nil if there is none.
func accountedBelow(c net.Conn) *accounted {
	for {
		if a, ok := c.(*accounted); ok {
			return a
		}
		wrapper, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			return nil
		}
		c = wrapper.NetConn()
	}
}

// handToGRPC closes the account and makes the connection a plain wrapper.
func (c *accounted) handToGRPC() {
	c.passive = true
	c.account.Close()
}

// handToHTTP charges what net/http needs for the connection. The known argument is c with all its wrappers.
func (c *accounted) handToHTTP(known net.Conn) {
	c.account.Add(memory.Connections, memory.Resident(httpBytes-acceptedBytes)) // the first goroutine ends
	if _, ok := known.(*tls.Conn); ok {
		// The connection keeps the buffer of its handshake, and the client's certificates.
		c.account.Add(memory.Connections, memory.Resident(2*c.endHeaders(true)))
	}
}

// connContext returns the context for the requests of a connection. It has the same values as the contexts that
// package grpcserver gives to HTTP/2 requests.
func (f *Front) connContext(ctx context.Context, nc net.Conn) context.Context {
	ctx = withLimited(ctx, nc)
	from := &peer.Peer{Addr: nc.RemoteAddr(), LocalAddr: nc.LocalAddr()}
	c := accountedBelow(nc)
	if c == nil { // on the peer port, a certificate must not pass for a user's
		return peer.NewContext(ctx, from)
	}
	from.AuthInfo = authInfo(nc)
	ctx = context.WithValue(ctx, accountedKey{}, c)
	c.mu.Lock()
	defer c.mu.Unlock()
	ctx, c.mu.cancel = context.WithCancel(ctx)
	if c.mu.closed {
		c.mu.cancel()
	} else if f.cfg.Account != nil {
		c.mu.traffic = f.cfg.Account()
		ctx = grpcserver.WithAccount(ctx, c.mu.traffic)
	}
	return peer.NewContext(memory.NewContext(ctx, c.account), from)
}

// accountedKey is the context key for the *accounted of a request's connection.
type accountedKey struct{}

// followState is the ConnState hook of net/http. An HTTP/1.1 connection is idle until the headers of a request are
// complete, and active until its response is sent.
func followState(nc net.Conn, state http.ConnState) {
	c := accountedBelow(nc)
	if c != nil && (state == http.StateActive || state == http.StateIdle) {
		c.endHeaders(state == http.StateIdle)
	}
}

// endHeaders releases the charge for the headers that have been read, and returns their length. The more argument
// says whether the next bytes are headers again.
func (c *accounted) endHeaders(more bool) (read int) {
	c.socket.restart()
	c.mu.Lock()
	defer c.mu.Unlock()
	read = c.mu.read
	c.mu.headers.Close()
	c.mu.inHeaders, c.mu.headers, c.mu.read, c.mu.charged = more, nil, 0, 0
	return read
}

// Read implements net.Conn. Long headers wait for memory.
func (c *accounted) Read(p []byte) (n int, err error) {
	if c.passive {
		return c.Conn.Read(p)
	}
	c.mu.Lock()
	inHeaders, read, owed := c.mu.inHeaders, c.mu.read, c.mu.read-c.mu.charged
	c.mu.charged = read
	if read > 0 && c.mu.headers == nil {
		c.mu.headers = c.account.ReserveArrival()
	}
	headers := c.mu.headers
	c.mu.Unlock()
	if !inHeaders {
		return c.Conn.Read(p)
	}

	if read <= ordinaryHeaderBytes {
		headers.Add(owed * headerFactor)
	} else if headers.Grow(context.Background(), owed*headerFactor) != nil { // Close ends the wait
		return 0, net.ErrClosed
	}
	p = p[:min(len(p), headerPieceBytes)]
	if read == 0 { // the client may stay idle
		n, err = c.Conn.Read(p)
	} else {
		n, err = c.socket.read(c.Conn, p)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.read += n
	return n, err
}

// Write implements net.Conn.
func (c *accounted) Write(p []byte) (int, error) {
	if c.passive {
		return c.Conn.Write(p)
	}
	return c.socket.write(c.Conn, p)
}

// Close closes the connection and its accounts. It also cancels the requests, whose memory is no longer counted,
// because net/http does not notice that a connection is closed while there is unread input.
func (c *accounted) Close() error {
	c.mu.Lock()
	counted, cancel := c.mu.traffic, c.mu.cancel
	c.mu.traffic, c.mu.closed = nil, true
	c.mu.Unlock()
	if cancel != nil {
		cancel()
	}
	if counted != nil {
		counted.Close()
	}
	c.account.Close()
	return c.Conn.Close()
}

// ResetStalled implements memory.Owner. With HTTP/1.1, the only way to end a request is to close its connection.
func (c *accounted) ResetStalled(patience time.Duration) bool {
	if !c.socket.isStalled(patience) {
		return false
	}
	_ = c.Close() // the server that owns the connection will notice
	return true
}

// Evict implements memory.Owner. The first call lets running handlers finish.
func (c *accounted) Evict() {
	c.mu.Lock()
	spared := c.mu.requests > 0 && !c.mu.evicted
	c.mu.evicted = true
	c.mu.Unlock()
	if !spared {
		_ = c.Close() // the server that owns the connection will notice
	}
}

// NetConn returns the underlying connection, like tls.Conn.NetConn.
func (c *accounted) NetConn() net.Conn { return c.Conn }

// CloseWrite closes the sending direction.
func (c *accounted) CloseWrite() error { return closeWrite(c.Conn) }

// chargeRequests wraps a handler so that each request is charged to its connection and can be found stalled.
func chargeRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, ok := r.Context().Value(accountedKey{}).(*accounted)
		if !ok {
			next.ServeHTTP(w, r)
			return
		}
		cost := headerCost(r)
		if r.ContentLength > 0 {
			r = withBody(r, &timedBody{ReadCloser: r.Body, exchange: &c.socket})
		}
		c.countRequest(1, cost)
		defer c.countRequest(-1, cost)
		next.ServeHTTP(w, r)
	})
}

// withBody returns a copy of r with another body. The original must keep its body, because net/http uses the body's
// type to decide whether the connection can be reused.
func withBody(r *http.Request, body *timedBody) *http.Request {
	changed := *r
	changed.Body = body
	return &changed
}

// countRequest counts the start (1) or end (-1) of a request that costs the given number of bytes.
func (c *accounted) countRequest(change, cost int) {
	c.account.Add(memory.Requests, change*cost)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.requests += change
}

// headerCost returns the memory that the parsed headers of a request use.
func headerCost(r *http.Request) int {
	cost := 2 * len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			cost += headerLineBytes + len(name) + len(value)
		}
	}
	return cost
}
