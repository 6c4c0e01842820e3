package jsongateway

import (
	"context"
	"net"
	"sync"

	"keelson/internal/server/caller"
)

// link is an in-memory listener. Its dial and Accept methods return the two ends of a connection, and dial
// blocks until Accept is called.
type link struct {
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func newLink() *link { return &link{conns: make(chan net.Conn), closed: make(chan struct{})} }

// dial is for grpc.WithContextDialer.
func (l *link) dial(ctx context.Context, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case l.conns <- farEnd{far, new(farAddr)}:
		return near, nil
	case <-l.closed:
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept implements net.Listener.
func (l *link) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It does not close connections.
func (l *link) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr implements net.Listener.
func (l *link) Addr() net.Addr { return linkAddr{} }

// farEnd is the server's end of a connection. Its unique address distinguishes clients.
type farEnd struct {
	net.Conn
	from *farAddr
}

func (c farEnd) RemoteAddr() net.Addr { return c.from }

type farAddr struct{ _ byte } // not empty, because pointers to zero-size values may compare equal

func (*farAddr) Network() string { return caller.PipeNetwork }
func (*farAddr) String() string  { return "pipe" }

type linkAddr struct{}

func (linkAddr) Network() string { return "memory" }
func (linkAddr) String() string  { return "gateway" }
