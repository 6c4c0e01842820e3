package socket

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
)

// Nonblocking is a connection that can also write without waiting. Simulated connections implement it, so that
// they take the same paths as real sockets.
type Nonblocking interface {
	net.Conn
	// TryWrite writes as much of b as the connection accepts immediately, and returns the number of bytes. It ignores
	// deadlines, and leaves errors for the next Write to report.
	TryWrite(b []byte) int
}

// Wrap prepares a TCP, Unix or Nonblocking connection for use with a Writer. It must be applied below TLS. Other
// connections are returned unchanged.
func Wrap(c net.Conn) net.Conn {
	socket, ok := c.(Nonblocking)
	if !ok {
		socket = fromDescriptor(c)
	}
	if socket == nil {
		return c
	}
	return &conn{Conn: socket, socket: socket, original: c}
}

// WrapListener returns a listener that applies Wrap to the connections of l.
func WrapListener(l net.Listener) net.Listener { return listener{l} }

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return Wrap(c), nil
}

// conn is the result of Wrap. It behaves like the socket until it gets a Writer. From then on its Write method
// never blocks: it appends to a backlog, and only the Writer waits for the socket. TLS holds a lock while it writes,
// and also writes on its own when the peer asks for new keys, so a blocked Write could hold up Writer.TryWrite.
type conn struct {
	net.Conn // the socket without its TryWrite method, so that Wrap does not wrap a conn again
	socket   Nonblocking
	original net.Conn
	owned    atomic.Bool // there is a Writer

	mu      sync.Mutex
	backlog *[]byte // bytes that the socket has not accepted yet; nil if there are none
	held    bool    // the Writer is adding to the backlog or sending it, so Write must leave the socket alone
}

// maxBacklog limits the backlog. A Writer adds only one piece at a time, so the limit is reached only by a peer that
// keeps provoking replies from TLS without reading them. Write then fails, which ends the connection.
const maxBacklog = 2 * PieceBytes

var errBacklog = errors.New("the peer does not read from the connection")

var backlogs = sync.Pool{New: func() any { return new([]byte) }}

// Write implements net.Conn.
func (c *conn) Write(b []byte) (int, error) {
	if !c.owned.Load() {
		return c.socket.Write(b)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.backlog == nil {
		c.backlog = backlogs.Get().(*[]byte)
	}
	if len(*c.backlog)+len(b) > maxBacklog {
		return 0, errBacklog
	}
	*c.backlog = append(*c.backlog, b...)
	if !c.held {
		c.trySendLocked()
	}
	return len(b), nil
}

// hold makes Write collect its bytes until trySend or send is called.
func (c *conn) hold() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = true
}

// trySend sends as much of the backlog as the socket accepts immediately, and reports whether that was all of it.
func (c *conn) trySend() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = false
	c.trySendLocked()
	return c.backlog == nil
}

func (c *conn) trySendLocked() {
	if c.backlog == nil {
		return
	}
	b := *c.backlog
	sent := c.socket.TryWrite(b)
	*c.backlog = b[:copy(b, b[sent:])]
	if sent == len(b) {
		backlogs.Put(c.backlog)
		c.backlog = nil
	}
}

// send sends the whole backlog, and waits for the socket if necessary.
func (c *conn) send() error {
	for {
		c.mu.Lock()
		backlog := c.backlog
		c.backlog, c.held = nil, backlog != nil
		c.mu.Unlock()
		if backlog == nil {
			return nil
		}
		_, err := c.socket.Write(*backlog)
		*backlog = (*backlog)[:0]
		backlogs.Put(backlog)
		if err != nil {
			return err
		}
	}
}

// NetConn returns the underlying connection, like tls.Conn.NetConn.
func (c *conn) NetConn() net.Conn { return c.original }

// CloseWrite closes the sending direction.
func (c *conn) CloseWrite() error {
	if half, ok := c.original.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
