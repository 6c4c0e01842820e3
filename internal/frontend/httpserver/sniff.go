package httpserver

import (
	"errors"
	"net"
	"strings"
	"sync"
)

// preface is the start of each HTTP/2 connection. HTTP/1 cannot start like this.
const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// protocol is the protocol of a connection.
type protocol int

const (
	protocolUnknown protocol = iota // more bytes are needed
	protocolHTTP1                   // or invalid, in which case the HTTP server returns 400
	protocolHTTP2
	protocolTLS // only if TLS and plain connections share a port
)

// beginsTLS reports whether a connection starts with TLS. HTTP starts with a letter and a TLS handshake
// with 0x16. Anything else is treated as a broken handshake, so that it gets logged.
func beginsTLS(head []byte) bool {
	if len(head) == 0 {
		return false
	}
	lower := head[0] | 0x20
	return lower < 'a' || lower > 'z'
}

// classify determines the protocol from a connection's first bytes. The result is HTTP/2 once the whole preface
// has arrived, and HTTP/1 as soon as a byte differs from the preface.
func classify(head []byte) protocol {
	switch {
	case !strings.HasPrefix(preface, string(head[:min(len(head), len(preface))])):
		return protocolHTTP1
	case len(head) < len(preface):
		return protocolUnknown
	}
	return protocolHTTP2
}

// sniffed is a connection whose Read first returns the bytes that the sniff method consumed.
type sniffed struct {
	net.Conn
	head []byte
}

func (s *sniffed) Read(p []byte) (int, error) {
	if len(s.head) == 0 {
		return s.Conn.Read(p)
	}
	n := copy(p, s.head)
	s.head = s.head[n:]
	return n, nil
}

// CloseWrite closes the sending direction if the connection supports that.
func (s *sniffed) CloseWrite() error {
	if half, ok := s.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// queue is a net.Listener for connections of a known protocol. Its put method blocks until Accept is called.
type queue struct {
	addr   net.Addr
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func newQueue(addr net.Addr) *queue {
	return &queue{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// put passes c to Accept, or closes c if the queue has been closed.
func (q *queue) put(c net.Conn) {
	select {
	case q.conns <- c:
	case <-q.closed:
		_ = c.Close()
	}
}

// Accept implements net.Listener.
func (q *queue) Accept() (net.Conn, error) {
	select {
	case c := <-q.conns:
		return c, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (q *queue) Close() error {
	q.once.Do(func() { close(q.closed) })
	return nil
}

// Addr implements net.Listener.
func (q *queue) Addr() net.Addr { return q.addr }
