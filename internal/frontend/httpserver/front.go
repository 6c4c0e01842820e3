package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
)

// Default limits of a Front.
const (
	// DefaultHandshakeTimeout limits a TLS handshake. It is grpc-go's default, and the longest that any
	// of etcd's listeners allows.
	DefaultHandshakeTimeout = 2 * time.Minute
	// DefaultHeaderTimeout limits the time to read the headers of an HTTP request.
	DefaultHeaderTimeout = 5 * time.Minute
)

// FrontConfig configures a Front. If both HTTP and GRPC are set, each connection's protocol determines
// which of the two serves it.
type FrontConfig struct {
	HTTP http.Handler
	// GRPC serves gRPC connections until the listener is closed, like (*grpc.Server).Serve. Stop
	// that server before Shutdown.
	GRPC func(net.Listener) error
	// AllHTTP2 passes all HTTP/2 connections to GRPC, even from clients that also support HTTP/1.1. Memory
	// implies it.
	AllHTTP2 bool
	// RejectGRPC reports whether new connections from gRPC clients should be closed immediately. Clients
	// that offer HTTP/1.1, such as probes, are still served. RejectGRPC may be nil.
	RejectGRPC func() bool
	// OpenGRPC delays the connections for GRPC until it is closed. If it is nil, they are served at once.
	OpenGRPC <-chan struct{}
	// Secure is nil for a listener without TLS.
	Secure           *Secure
	HandshakeTimeout time.Duration // 0 means DefaultHandshakeTimeout
	HeaderTimeout    time.Duration // 0 means DefaultHeaderTimeout
	// MaxHeaderBytes limits the headers of an HTTP/1.1 request. Longer ones get status 431. Zero means net/http's
	// default of 1 MiB, as in etcd.
	MaxHeaderBytes int
	// MaxConcurrentStreams limits the requests on one HTTP/2 connection of the HTTP server. Zero means
	// net/http's default.
	MaxConcurrentStreams int
	// IdleTimeout closes connections that send no request for this long, including new connections.
	// If IdleTimeout is 0, idle connections stay open.
	IdleTimeout time.Duration
	// Memory is charged for each connection, until the connection is handed to GRPC. The contexts of HTTP requests
	// then carry the connection's account, and their peer includes the TLS state. Memory is nil on the peer port.
	Memory *memory.Budget
	// Account creates the traffic account of an HTTP connection, like grpcserver.Config.Account. It may be nil, and
	// is used only with Memory.
	Account func() grpcserver.Account
	Clock   clock.Clock
	Logger  *zap.Logger
}

// Front serves one listener:
//
//	             +-- sniff, --+-- queue "http" --> http.Server
//	listener --> |  handshake |
//	  accept     |  one per   +-- queue "grpc" --> grpc.Server
//	             |  new conn  |
//
// A silent connection needs one goroutine and 24 bytes, or the buffers of a TLS handshake. Clients
// may connect long before their first request, so without IdleTimeout such a connection is closed
// only when its descriptor is needed (Conns.EvictIdle).
type Front struct {
	cfg      FrontConfig
	listener net.Listener
	// handshake is the TLS configuration, or nil if the listener does not use TLS.
	handshake *tls.Config
	http      *http.Server       // nil if HTTP is not served
	http2     *grpcserver.Server // usually nil; see startHTTP2
	httpConn  *queue
	grpcConn  *queue
	routines  sync.WaitGroup
	ctx       context.Context // ends with Shutdown
	stop      context.CancelFunc
	done      chan struct{} // closed when all goroutines have exited

	mu struct {
		sync.Mutex
		err     error
		closing bool                  // Shutdown began
		unknown map[net.Conn]struct{} // connections whose protocol is not known
	}
}

// Serve starts serving the listener l. The returned Front takes ownership of l and closes it.
func Serve(l net.Listener, cfg FrontConfig) *Front {
	if cfg.HandshakeTimeout == 0 {
		cfg.HandshakeTimeout = DefaultHandshakeTimeout
	}
	if cfg.HeaderTimeout == 0 {
		cfg.HeaderTimeout = DefaultHeaderTimeout
	}
	f := &Front{
		cfg:      cfg,
		listener: l,
		httpConn: newQueue(l.Addr()),
		grpcConn: newQueue(l.Addr()),
		done:     make(chan struct{}),

		handshake: noteOffers(cfg.Secure),
	}
	f.ctx, f.stop = context.WithCancel(context.Background())
	f.mu.unknown = map[net.Conn]struct{}{}
	f.start()
	go func() {
		f.routines.Wait()
		close(f.done)
	}()
	return f
}

func (f *Front) start() {
	f.startHTTP2()
	httpFrom := net.Listener(f.httpConn)
	// net/http starts HeaderTimeout as soon as it gets a connection, so a connection that is allowed to stay idle
	// is held back until its first byte arrives.
	if f.cfg.Secure != nil || f.cfg.GRPC != nil || f.cfg.IdleTimeout == 0 || f.cfg.Memory != nil {
		f.run(f.acceptLoop)
	} else {
		httpFrom = f.listener
	}
	if f.cfg.HTTP != nil {
		f.http = &http.Server{
			Handler:           countRequests(chargeRequests(f.cfg.HTTP)),
			ReadHeaderTimeout: f.cfg.HeaderTimeout,
			MaxHeaderBytes:    f.cfg.MaxHeaderBytes,
			IdleTimeout:       f.cfg.IdleTimeout,
			ConnContext:       f.connContext,
			ConnState:         followState,
			ErrorLog:          log.New(io.Discard, "", 0), // do not log errors caused by clients
			// net/http would replace a larger value with its default of 250.
			HTTP2: &http.HTTP2Config{MaxConcurrentStreams: min(f.cfg.MaxConcurrentStreams, math.MaxInt32)},
		}
		f.run(func() error { return f.http.Serve(httpFrom) })
	}
	if f.cfg.GRPC != nil {
		f.run(func() error { return f.cfg.GRPC(f.grpcConn) })
	}
}

// startHTTP2 starts a gRPC server without methods if the Front has a budget, offers HTTP/2, and has no other server
// for it. net/http cannot take that part, because it allocates frames, headers and streams before any handler could
// charge them or make the client wait.
func (f *Front) startHTTP2() {
	if f.cfg.Memory == nil || f.cfg.GRPC != nil || f.handshake == nil ||
		!slices.Contains(f.handshake.NextProtos, alpnHTTP2) {
		return
	}
	f.http2 = grpcserver.New(grpcserver.Config{
		Clock: f.cfg.Clock, Logger: f.cfg.Logger, Memory: f.cfg.Memory, Account: f.cfg.Account,
		HTTP: f.cfg.HTTP, OnlyHTTP: true, ConnInfo: authInfo, MaxConcurrentStreams: uint32(f.cfg.MaxConcurrentStreams),
	})
	f.run(func() error { return f.http2.ServeWithoutKeepAlive(f.grpcConn) })
}

// run calls the serve function in a goroutine. If that function fails, the Front stops and Err returns the error.
func (f *Front) run(serve func() error) {
	f.routines.Go(func() {
		err := serve()
		if err == nil || errors.Is(err, net.ErrClosed) || errors.Is(err, http.ErrServerClosed) {
			return
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.mu.err == nil && !f.mu.closing {
			f.mu.err = err
			_ = f.listener.Close() // the first error is reported
		}
	})
}

// Addr returns the listener's address.
func (f *Front) Addr() net.Addr { return f.listener.Addr() }

// Done returns a channel that is closed after Shutdown or a failure, once all goroutines have exited.
func (f *Front) Done() <-chan struct{} { return f.done }

// Err returns the error that made serving fail. It returns nil while serving and after a clean Shutdown.
func (f *Front) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.err
}

// Shutdown closes the listener and all connections without a known protocol. It waits for HTTP
// requests until ctx is done, and then for the Front's goroutines.
func (f *Front) Shutdown(ctx context.Context) error {
	f.stop() // stop first, so that errors from now on are not reported
	f.mu.Lock()
	f.mu.closing = true
	for c := range f.mu.unknown {
		_ = c.Close() // the connection's goroutine sees the error
	}
	f.mu.Unlock()
	err := f.listener.Close()
	if errors.Is(err, net.ErrClosed) {
		err = nil
	}
	if f.http != nil {
		if herr := f.http.Shutdown(ctx); herr != nil && !errors.Is(herr, net.ErrClosed) {
			err = errors.Join(herr, f.http.Close())
		}
	}
	if f.http2 != nil {
		defer context.AfterFunc(ctx, f.http2.Stop)()
		f.http2.GracefulStop()
	}
	_ = f.httpConn.Close()
	_ = f.grpcConn.Close()
	<-f.done
	return err
}

// acceptLoop accepts connections until the listener is closed. If the process runs out of file
// descriptors, it backs off and retries, as net/http does.
func (f *Front) acceptLoop() error {
	const firstPause, longestPause = 5 * time.Millisecond, time.Second
	pause := firstPause
	for {
		if f.cfg.Memory.AwaitConnection(f.ctx) != nil { // Shutdown has begun
			return net.ErrClosed
		}
		c, err := f.listener.Accept()
		switch {
		case err == nil:
			pause = firstPause
			c, charged := f.openAccount(c)
			f.routines.Go(func() { f.route(c, charged) })
		case errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ECONNABORTED):
			f.cfg.Logger.Warn("cannot accept a connection, trying again", zap.Error(err), zap.Duration("retry-in", pause))
			timer := f.cfg.Clock.NewTimer(pause)
			select {
			case <-timer.C():
			case <-f.ctx.Done():
			}
			timer.Stop()
			pause = min(2*pause, longestPause)
		default:
			_ = f.httpConn.Close()
			_ = f.grpcConn.Close()
			return err
		}
	}
}

// route detects the protocol of a connection and passes it to its server. The charged argument is nil if
// the Front has no budget.
func (f *Front) route(c net.Conn, charged *accounted) {
	if !f.hold(c) {
		_ = c.Close()
		return
	}
	known, to := f.identify(c)
	if to == f.grpcConn && (f.rejectsGRPC(known) || !f.awaitGRPC(known)) {
		to = nil
	}
	f.untrack(c)
	if to == nil {
		if secure, ok := known.(*tls.Conn); ok {
			c = secure.NetConn() // Closing this wrapper also ends Secure.Track.
		}
		_ = c.Close()
		return
	}
	if l := limitedBelow(known); l != nil && to == f.grpcConn {
		l.request(1) // gRPC does not report its calls
	}
	switch {
	case charged == nil:
	case to == f.grpcConn:
		charged.handToGRPC()
	default:
		charged.handToHTTP(known)
	}
	to.put(known)
}

// rejectsGRPC reports whether an HTTP/2 connection is to be closed because of RejectGRPC.
func (f *Front) rejectsGRPC(c net.Conn) bool {
	if f.cfg.GRPC == nil || f.cfg.RejectGRPC == nil || !f.cfg.RejectGRPC() {
		return false
	}
	secure, ok := c.(*tls.Conn)
	if !ok {
		return true
	}
	raw, ok := secure.NetConn().(*offering)
	return !ok || !raw.offersHTTP1
}

// identify detects a connection's protocol. It returns the connection to serve and the queue of the
// right server, or a nil queue if the connection must be closed.
func (f *Front) identify(c net.Conn) (net.Conn, *queue) {
	if f.cfg.Secure != nil && f.cfg.Secure.Only {
		return f.secure(c)
	}
	var head [len(preface)]byte
	n, kind, err := f.sniff(c, head[:])
	if err != nil {
		return nil, nil
	}
	known := &sniffed{Conn: c, head: append([]byte(nil), head[:n]...)}
	switch {
	case kind == protocolTLS:
		return f.secure(known)
	case f.cfg.HTTP == nil || f.cfg.GRPC != nil && kind == protocolHTTP2:
		return known, f.grpcConn
	}
	return known, f.httpConn
}

// hold registers a connection so that Shutdown can close it. It returns false once Shutdown has begun.
func (f *Front) hold(c net.Conn) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.closing {
		return false
	}
	f.mu.unknown[c] = struct{}{}
	return true
}

func (f *Front) untrack(c net.Conn) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.mu.unknown, c)
}

// sniff reads into the head buffer until the protocol is known, and returns the number of bytes read.
func (f *Front) sniff(c net.Conn, head []byte) (n int, p protocol, err error) {
	if f.cfg.IdleTimeout > 0 {
		if err := c.SetReadDeadline(f.cfg.Clock.Now().Add(f.cfg.IdleTimeout)); err != nil {
			return 0, protocolUnknown, err
		}
	}
	for p = protocolUnknown; p == protocolUnknown; p = f.classify(head[:n]) {
		k, err := c.Read(head[n:])
		n += k
		if err != nil && f.classify(head[:n]) == protocolUnknown {
			return n, protocolUnknown, err
		}
	}
	return n, p, c.SetReadDeadline(time.Time{})
}

// classify is like the package-level classify function, but also detects TLS if the listener accepts TLS.
func (f *Front) classify(head []byte) protocol {
	if f.cfg.Secure != nil && beginsTLS(head) {
		return protocolTLS
	}
	return classify(head)
}
