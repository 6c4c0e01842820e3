package grpcserver

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/lockorder"
	"keelson/internal/base/memory"
	"keelson/internal/base/socket"
)

// conn is one HTTP/2 connection. The reader field belongs to the reader goroutine. All state that is
// shared between goroutines is in the mu struct.
//
// While mu is held, the socket is neither read nor written, and no handler is called. The name of a
// method of conn, stream or Call says what it does with mu:
//
//	...Locked         the caller holds mu, which stays locked throughout
//	...Unlocking      the caller holds mu. The method releases it and locks it again before
//	                  returning, so anything that was read under mu may have changed
//	unlockAndNotify   releases mu, then runs the pending notifications (notify.go)
//
// A plain mu.Unlock is enough for a critical section that adds no notification. The fields of mu have
// types with their own methods. Those methods are called with mu held, but have no Locked suffix.
type conn struct {
	// Set once.
	srv     *Server
	nc      net.Conn
	peer    peer.Peer
	account Account         // may be nil
	memory  *memory.Account // nil without Config.Memory
	ctx     context.Context // carries the peer and the accounts
	tls     *tls.ConnectionState
	writer  *socket.Writer // nil if nc cannot be written without blocking; used while output.writing is set
	wake    chan struct{}  // signals that the writer goroutine has work
	done    chan struct{}  // closed when the connection has ended

	reader     reader
	backlogged atomic.Bool  // more than backlogBytes are queued
	lastRead   atomic.Int64 // time of the last read, as an instant

	// The Server's list of connections. Guarded by Server.mu.
	nextConn, previousConn *conn

	timer connTimer

	mu struct {
		lockorder.Mutex[lockorder.Conn]
		closed  bool // if set, no more streams are opened and nothing more is sent
		removed bool // the connection has left the Server, and only its calls keep the memory account open
		streams streamTable
		// Receiving.
		throttle        throttle
		calls           callCounts
		resumable       []*stream // paused streams that the reader may continue with
		readBufferGrown bool      // the read buffer shrinks when the connection is silent
		// Sending.
		out      output
		headers  headerEncoder
		compress compressQueue
		// gatheredBy is the Replies that has the connection on its list, or nil if there is none.
		gatheredBy *Replies
		// Timers, and the end of the connection.
		timers    streamHeap // streams with a timer, the earliest first
		keepalive keepalive
		walkedAt  instant // when ResetStalled last examined the streams
		drain     drainState
		notify    notifications
	}
}

func newConn(s *Server, nc net.Conn, keepAlive bool) *conn {
	c := &conn{srv: s, nc: socket.Wrap(nc), wake: make(chan struct{}, 1), done: make(chan struct{})}
	c.timer.index = -1
	c.peer = peer.Peer{Addr: nc.RemoteAddr(), LocalAddr: nc.LocalAddr()}
	if s.cfg.ConnInfo != nil {
		c.peer.AuthInfo = s.cfg.ConnInfo(nc)
	}
	if info, ok := c.peer.AuthInfo.(credentials.TLSInfo); ok {
		c.tls = &info.State
	}
	c.writer = socket.NewWriter(c.nc)
	c.ctx = peer.NewContext(context.Background(), &c.peer)
	c.reader.init(c)
	c.mu.streams.open = map[uint32]*stream{}
	c.mu.out.written.L = &c.mu
	c.mu.out.send.blocked.before = func(a, b *stream) bool { return a.send.windowDelta > b.send.windowDelta }
	c.mu.out.send.blocked.place = func(s *stream) *int32 { return &s.send.blockedIndex }
	c.mu.timers.before = func(a, b *stream) bool { return a.timer.at < b.timer.at }
	c.mu.timers.place = func(s *stream) *int32 { return &s.timer.index }
	c.mu.out.send.window, c.mu.out.send.initialWindow = initialWindow, initialWindow
	c.mu.throttle = throttle{window: s.cfg.Limits.StreamWindowBytes, streams: s.streamHeadroom(0)}
	c.renewAllowanceLocked()
	now := s.time.now()
	c.lastRead.Store(int64(now))
	c.mu.keepalive.disabled = !keepAlive
	c.mu.keepalive.handshakeUntil = now + instant(s.cfg.Limits.HandshakeTimeout)
	c.appendPreface() // no other goroutine can send anything before the preface
	c.openAccount()
	if s.cfg.Memory.IsTight() { // a client that was evicted must not return with another burst
		c.mu.Lock()
		c.throttleLocked()
		c.mu.Unlock()
	}
	return c
}

// serve reads until the connection has ended. The calling goroutine becomes the reader goroutine.
func (c *conn) serve() {
	var writer sync.WaitGroup
	writer.Go(c.writeLoop)
	c.mu.Lock()
	c.armLocked(c.mu.keepalive.handshakeUntil)
	c.unlockAndNotify()
	c.flush()
	c.readLoop()
	c.abortStreams(context.Canceled)
	_ = c.nc.Close() // the connection has ended, whatever this returns
	close(c.done)
	writer.Wait()
	c.mu.Lock()
	c.mu.out.release(c.srv)
	c.mu.Unlock()
}

// appendPreface writes the server connection preface (RFC 9113, section 3.4).
func (c *conn) appendPreface() {
	limits := &c.srv.cfg.Limits
	settings := []http2.Setting{
		{ID: http2.SettingMaxFrameSize, Val: maxFrameBytes},
		{ID: http2.SettingInitialWindowSize, Val: uint32(limits.StreamWindowBytes)},
		{ID: http2.SettingMaxHeaderListSize, Val: uint32(limits.MaxHeaderBytes)},
		{ID: http2.SettingMaxConcurrentStreams, Val: uint32(c.mu.throttle.streams)},
	}
	out := appendSettings(c.mu.out.begin(c.srv), settings...)
	if more := limits.ConnWindowBytes - initialWindow; more > 0 {
		out = appendWindowUpdate(out, 0, more)
	}
	c.mu.out.bytes = out
}
