package httpserver

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
)

// Conns limits the total number of open connections across one or more listeners. At the limit, new
// connections wait in the kernel's queue. With EvictIdle, the longest-idle connection is closed instead.
type Conns struct {
	maxConns  func() int
	clock     clock.Clock // nil without EvictIdle
	evictBusy bool

	mu struct {
		sync.Mutex
		open    int
		changed chan struct{} // closed when a connection closes or the idle list becomes non-empty
		idle    list.List     // the idle *limited connections, longest idle first; used only with EvictIdle
		all     list.List     // all *limited connections, oldest first; used only with EvictBusy
	}
}

// NewConns returns a connection limit. maxConns is called for each connection, so the limit may change.
func NewConns(maxConns func() int) *Conns {
	c := &Conns{maxConns: maxConns}
	c.mu.changed = make(chan struct{})
	return c
}

// EvictIdle makes c close idle connections to admit new ones. Call it before Limit. The listener must be
// served by a Front, which reports when HTTP requests start and end. gRPC connections are never closed.
func (c *Conns) EvictIdle(clk clock.Clock) *Conns {
	c.clock = clk
	return c
}

// EvictBusy is like EvictIdle, but if no connection is idle, c closes the oldest connection of the host that has the
// most. One host then cannot lock out the others by keeping its connections busy. It is for listeners whose requests
// are short and change nothing.
func (c *Conns) EvictBusy(clk clock.Clock) *Conns {
	c.evictBusy = true
	return c.EvictIdle(clk)
}

// minIdle is how long a connection must be idle before it can be evicted. It gives each client time
// to send a request, so that clients that reconnect immediately cannot lock others out.
const minIdle = 250 * time.Millisecond

// LimitConns limits the open connections of a listener to n.
func LimitConns(l net.Listener, n int) net.Listener {
	return NewConns(func() int { return n }).Limit(l)
}

// Limit returns a listener that wraps l and counts toward the limit.
func (c *Conns) Limit(l net.Listener) net.Listener {
	return &limit{Listener: l, conns: c, closed: make(chan struct{})}
}

// acquire waits until another connection is allowed. It returns false if the given channel is closed first.
func (c *Conns) acquire(closed <-chan struct{}) bool {
	for {
		c.mu.Lock()
		if c.mu.open < c.maxConns() {
			c.mu.open++
			c.mu.Unlock()
			return true
		}
		changed := c.mu.changed
		oldest, due := c.victimLocked()
		c.mu.Unlock()
		if oldest != nil && due <= 0 {
			oldest.evict()
			continue
		}
		var timer clock.Timer
		var elapsed <-chan time.Time
		if oldest != nil {
			timer = c.clock.NewTimer(due)
			elapsed = timer.C()
		}
		select {
		case <-changed:
		case <-elapsed:
		case <-closed:
		}
		if timer != nil {
			timer.Stop()
		}
		select {
		case <-closed:
			return false
		default:
		}
	}
}

// victimLocked returns the connection to evict, and how long it is still protected. It returns nil if there is none.
func (c *Conns) victimLocked() (victim *limited, due time.Duration) {
	if oldest := c.mu.idle.Front(); oldest != nil {
		victim = oldest.Value.(*limited)
		due = minIdle - c.clock.Now().Sub(victim.since)
	}
	if victim != nil && due <= 0 || c.mu.all.Len() == 0 {
		return victim, due
	}
	counts, most := map[string]int{}, 0
	for e := c.mu.all.Back(); e != nil; e = e.Prev() {
		l := e.Value.(*limited)
		counts[l.host]++
		if counts[l.host] >= most {
			victim, most = l, counts[l.host]
		}
	}
	return victim, minIdle - c.clock.Now().Sub(victim.opened)
}

// notifyLocked wakes the listeners that wait in acquire.
func (c *Conns) notifyLocked() {
	close(c.mu.changed)
	c.mu.changed = make(chan struct{})
}

func (c *Conns) release(l *limited) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.open--
	c.notifyLocked()
	if l == nil {
		return
	}
	l.closed = true
	if l.listed != nil {
		c.mu.all.Remove(l.listed)
	}
	if l.idle != nil {
		c.mu.idle.Remove(l.idle)
		l.idle = nil
	}
}

// limit is a listener whose connections count toward a Conns limit.
type limit struct {
	net.Listener
	conns  *Conns
	once   sync.Once
	closed chan struct{}
}

// Accept implements net.Listener.
func (l *limit) Accept() (net.Conn, error) {
	if l.conns.clock != nil {
		return l.acceptNow()
	}
	if !l.conns.acquire(l.closed) {
		return nil, net.ErrClosed
	}
	c, err := l.Listener.Accept()
	if err != nil {
		l.conns.release(nil)
		return nil, err
	}
	return l.conns.hold(c), nil
}

// acceptNow accepts a connection and then closes an idle one if necessary.
func (l *limit) acceptNow() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if !l.conns.acquire(l.closed) {
		_ = c.Close()
		return nil, net.ErrClosed
	}
	return l.conns.hold(c), nil
}

// Close implements net.Listener.
func (l *limit) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// limited is a connection that counts toward the limit until it is closed. Unlike the wrapper in
// x/net/netutil, it preserves the underlying connection's other methods.
type limited struct {
	net.Conn
	conns *Conns
	once  sync.Once

	// Guarded by conns.mu.
	closed   bool
	requests int
	since    time.Time     // when the last request ended
	idle     *list.Element // in conns.idle; nil during a request, after Close, and without EvictIdle
	above    net.Conn      // the wrapper that has to be closed instead; may be nil

	// Set once, and only with EvictBusy.
	host   string
	opened time.Time
	listed *list.Element // in conns.all
}

// hold wraps a connection for which acquire has succeeded.
func (c *Conns) hold(nc net.Conn) *limited {
	l := &limited{Conn: nc, conns: c}
	if c.clock != nil {
		c.mu.Lock()
		l.idleLocked()
		if c.evictBusy {
			l.host, l.opened, l.listed = memory.Host(nc.RemoteAddr()), l.since, c.mu.all.PushBack(l)
		}
		c.mu.Unlock()
	}
	return l
}

func (c *limited) idleLocked() {
	c.since = c.conns.clock.Now()
	c.idle = c.conns.mu.idle.PushBack(c)
	if c.conns.mu.idle.Len() == 1 {
		c.conns.notifyLocked()
	}
}

// closeThrough makes evict close the given wrapper of c, so that its requests end and its memory is released.
func (c *limited) closeThrough(above net.Conn) {
	c.conns.mu.Lock()
	defer c.conns.mu.Unlock()
	c.above = above
}

// evict closes the connection. The server that owns it will notice.
func (c *limited) evict() {
	c.conns.mu.Lock()
	outermost := cmp.Or(c.above, net.Conn(c))
	c.conns.mu.Unlock()
	_ = outermost.Close()
}

func (c *limited) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() { c.conns.release(c) })
	return err
}

// request counts the start (1) or end (-1) of a request.
func (c *limited) request(change int) {
	m := &c.conns.mu
	m.Lock()
	defer m.Unlock()
	c.requests += change
	switch {
	case c.requests > 0 && c.idle != nil:
		m.idle.Remove(c.idle)
		c.idle = nil
	case c.requests == 0 && !c.closed:
		c.idleLocked()
	}
}

// limitedKey is the context key for the *limited of a request's connection.
type limitedKey struct{}

func withLimited(ctx context.Context, c net.Conn) context.Context {
	if l := limitedBelow(c); l != nil {
		return context.WithValue(ctx, limitedKey{}, l)
	}
	return ctx
}

// limitedBelow unwraps c until it finds its *limited. It returns nil if EvictIdle is not in use.
func limitedBelow(c net.Conn) *limited {
	for {
		if l, ok := c.(*limited); ok {
			if l.conns.clock == nil {
				return nil
			}
			return l
		}
		wrapper, ok := c.(interface{ NetConn() net.Conn })
		if !ok {
			return nil
		}
		c = wrapper.NetConn()
	}
}

// countRequests wraps a handler so that the start and end of each request are reported to its connection.
func countRequests(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l, ok := r.Context().Value(limitedKey{}).(*limited); ok {
			l.request(1)
			defer l.request(-1)
		}
		next.ServeHTTP(w, r)
	})
}

// NetConn returns the underlying connection, like tls.Conn.NetConn.
func (c *limited) NetConn() net.Conn { return c.Conn }

// NetConn returns the underlying connection, like tls.Conn.NetConn.
func (s *sniffed) NetConn() net.Conn { return s.Conn }

// NetConn returns the underlying connection, like tls.Conn.NetConn.
func (o *offering) NetConn() net.Conn { return o.Conn }

// CloseWrite closes the sending direction.
func (c *limited) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(c net.Conn) error {
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
