package grpcserver

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// Server serves gRPC on any number of listeners. Methods must be added before the first connection
// is served.
type Server struct {
	cfg          Config
	methods      methods
	time         *timers
	workers      workers
	inflight     atomic.Int64 // sum of callCounts.bytes beyond guaranteedInflight
	connCount    atomic.Int64 // open connections
	piecesSent   atomic.Int64 // chunks and frames that had to wait for flow control; see Shutdown
	batchWriters batchWriters
	// batchEnd is set by OnBatchEnd before the first connection. It may be nil.
	batchEnd func()
	calls    sync.Pool // of *Call
	headers  sync.Pool // of *requestHeaders
	buffers  sync.Pool // of *[]byte, output of connections
	chunks   sync.Pool // of *[]byte, see getChunk
	// longCompressions is a semaphore that limits how many large messages are compressed or decompressed at once.
	longCompressions chan struct{}

	ctx  context.Context // ends when Stop or GracefulStop is called
	quit context.CancelFunc
	// The accepting group counts the goroutines that run Serve or are opening a connection. The handlers group
	// counts the running registered and HTTP calls.
	accepting, handlers sync.WaitGroup

	mu struct {
		sync.Mutex
		changed   sync.Cond // signaled when the conns or stopped field changes
		listeners map[net.Listener]struct{}
		conns     *conn // a linked list needs no allocation under mu
		draining  bool
		stopped   bool // everything has ended
	}
}

// New returns a Server that has no methods yet.
func New(cfg Config) *Server {
	cfg = cfg.withDefaults()
	s := &Server{cfg: cfg, methods: newMethods(), time: newTimers(cfg.Clock, (*conn).tick), workers: newWorkers()}
	s.longCompressions = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2))
	s.ctx, s.quit = context.WithCancel(context.Background())
	s.batchWriters.init(&s.workers, runtime.GOMAXPROCS(0))
	s.mu.changed.L = &s.mu
	s.mu.listeners = map[net.Listener]struct{}{}
	return s
}

// OnBatchEnd registers f to be called after the handlers for all requests from one socket read have
// run. f runs on the reader goroutine and must not block.
func (s *Server) OnBatchEnd(f func()) { s.batchEnd = f }

// Serve accepts connections until the listener l fails or the Server is stopped. It returns nil if the
// Server was stopped. It always closes l.
func (s *Server) Serve(l net.Listener) error { return s.serveListener(l, true) }

// ServeWithoutKeepAlive is like Serve, but clients of l may ping as often as the limit on control
// frames allows, and the server never pings them. That is how gRPC behaves when it is served through
// net/http.
func (s *Server) ServeWithoutKeepAlive(l net.Listener) error { return s.serveListener(l, false) }

func (s *Server) serveListener(l net.Listener, keepAlive bool) error {
	s.mu.Lock()
	if s.ctx.Err() != nil {
		s.mu.Unlock()
		_ = l.Close() // the listener was never used
		return grpc.ErrServerStopped
	}
	s.accepting.Add(1)
	s.mu.listeners[l] = struct{}{}
	s.mu.Unlock()
	err := s.accept(l, keepAlive)
	_ = l.Close() // err already says why accepting stopped
	s.mu.Lock()
	delete(s.mu.listeners, l)
	s.mu.Unlock()
	s.accepting.Done()
	if s.ctx.Err() == nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for !s.mu.stopped {
		s.mu.changed.Wait()
	}
	return nil
}

// accept accepts connections. After a temporary error it waits and tries again.
func (s *Server) accept(l net.Listener, keepAlive bool) error {
	const firstPause, maxPause = 5 * time.Millisecond, time.Second
	pause := firstPause
	for {
		if err := s.cfg.Memory.AwaitConnection(s.ctx); err != nil {
			return err
		}
		nc, err := l.Accept()
		if err == nil {
			pause = firstPause
			s.accepting.Add(1)
			go func() {
				c := s.open(nc, keepAlive)
				s.accepting.Done()
				if c != nil {
					s.serve(c)
				}
			}()
			continue
		}
		var temporary interface{ Temporary() bool }
		if !errors.As(err, &temporary) || !temporary.Temporary() {
			return err
		}
		s.cfg.Logger.Warn("cannot accept a connection, trying again", zap.Error(err), zap.Duration("retry-in", pause))
		timer := s.cfg.Clock.NewTimer(pause)
		select {
		case <-timer.C():
		case <-s.ctx.Done():
			timer.Stop()
			return nil
		}
		pause = min(2*pause, maxPause)
	}
}

// ServeConn serves one HTTP/2 connection until it ends. Any TLS handshake must already be complete, unless
// Config.ConnInfo performs it.
func (s *Server) ServeConn(nc net.Conn) {
	if c := s.open(nc, true); c != nil {
		s.serve(c)
	}
}

// serve runs a connection until it has ended.
func (s *Server) serve(c *conn) {
	c.serve()
	s.remove(c)
}

// open adds a new connection to the list. It returns nil if the Server was stopped.
func (s *Server) open(nc net.Conn, keepAlive bool) *conn {
	s.connCount.Add(1)
	c := newConn(s, nc, keepAlive)
	s.mu.Lock()
	draining := s.mu.draining
	if s.mu.stopped || s.ctx.Err() != nil && !draining {
		s.mu.Unlock()
		_ = nc.Close() // the client sees the end of the connection
		c.memory.Close()
		s.connCount.Add(-1)
		return nil
	}
	c.nextConn = s.mu.conns
	if c.nextConn != nil {
		c.nextConn.previousConn = c
	}
	s.mu.conns = c
	s.mu.Unlock()
	if s.cfg.Account != nil {
		c.account = s.cfg.Account()
		c.ctx = context.WithValue(c.ctx, accountKey{}, c.account)
	}
	if draining {
		c.drain()
	}
	s.cfg.Observer.ConnOpened()
	return c
}

// remove removes a connection from the list.
func (s *Server) remove(c *conn) {
	s.cfg.Observer.ConnClosed()
	if c.account != nil {
		c.account.Close()
	}
	c.closeAccount()
	s.connCount.Add(-1)
	s.time.remove(c)
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.nextConn != nil {
		c.nextConn.previousConn = c.previousConn
	}
	if c.previousConn != nil {
		c.previousConn.nextConn = c.nextConn
	} else {
		s.mu.conns = c.nextConn
	}
	c.nextConn, c.previousConn = nil, nil
	s.mu.changed.Broadcast()
}

// Disconnect closes all connections, which ends the contexts of running calls. The Server keeps
// accepting new connections.
func (s *Server) Disconnect() {
	var conns []*conn
	s.mu.Lock()
	for c := s.mu.conns; c != nil; c = c.nextConn {
		conns = append(conns, c)
	}
	s.mu.Unlock()
	for _, c := range conns {
		c.closeSocket() // without the lock, because closing a TLS connection writes to it
	}
}

// GracefulStop closes the listeners and asks clients to open no more streams. It waits for running
// calls and for the connections.
func (s *Server) GracefulStop() { s.stop(true) }

// Shutdown is GracefulStop with a time limit, after which it calls Stop. Running calls get one grace period. Further
// periods follow, up to the given total, as long as clients keep receiving large responses. Streams that never end
// and clients that do not read therefore cause only a short delay, while a large list on a slow link can finish.
func (s *Server) Shutdown(grace, total time.Duration) {
	done := make(chan struct{})
	go func() {
		s.GracefulStop()
		close(done)
	}()
	for left := total; left > 0; left -= grace {
		sent := s.piecesSent.Load()
		t := s.cfg.Clock.NewTimer(min(grace, left))
		select {
		case <-done:
			t.Stop()
			return
		case <-t.C():
		}
		if s.piecesSent.Load() == sent {
			break
		}
	}
	s.Stop()
	<-done
}

// Drain asks the clients of the given connections to reconnect. Their running calls continue, and each connection is
// closed after its last call. Drain ignores connections that the server does not serve.
func (s *Server) Drain(conns []*tls.Conn) {
	chosen := make(map[*tls.Conn]bool, len(conns))
	for _, nc := range conns {
		chosen[nc] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := s.mu.conns; c != nil; c = c.nextConn {
		secure, ok := c.nc.(*tls.Conn)
		if ok && chosen[secure] {
			c.drain()
		}
	}
}

// Stop closes all listeners and connections. The contexts of running calls end. Stop may be called
// during GracefulStop.
func (s *Server) Stop() { s.stop(false) }

func (s *Server) stop(graceful bool) {
	s.quit()
	s.mu.Lock()
	s.mu.draining = s.mu.draining || graceful
	for l := range s.mu.listeners {
		_ = l.Close() // makes the accept loop return an error
	}
	s.mu.Unlock()
	s.accepting.Wait() // no connection is added after this

	s.mu.Lock()
	for c := s.mu.conns; c != nil; c = c.nextConn {
		if graceful {
			c.drain()
		} else {
			c.closeSocket()
		}
	}
	for s.mu.conns != nil {
		s.mu.changed.Wait()
	}
	last := !s.mu.stopped
	s.mu.stopped = true
	s.mu.changed.Broadcast()
	s.mu.Unlock()
	if graceful {
		s.handlers.Wait()
	}
	if last {
		s.time.close()
		s.workers.close()
	}
}

var _ grpc.ServiceRegistrar = (*Server)(nil)
