package socket

import (
	"crypto/tls"
	"net"
)

// PieceBytes is the largest write that TryWrite accepts. It is also about the most that a Writer holds in memory,
// because Write encrypts and sends one piece at a time.
const PieceBytes = 64 << 10

// Writer writes to a connection either with or without waiting for the peer. It is not safe for concurrent use.
//
// The TLS records of one piece leave in a single system call, whereas crypto/tls would make a call for every 16 KiB.
type Writer struct {
	top       net.Conn
	bottom    *conn
	encrypted bool
	err       error
}

// NewWriter returns a Writer for c, which is a result of Wrap or has one below it. Wrappers in between must have a
// NetConn method, as tls.Conn does, and must pass writes on unchanged. NewWriter returns nil for other connections.
//
// The TLS handshake must be complete, and all further data must be written with the Writer.
func NewWriter(c net.Conn) *Writer {
	w := &Writer{top: c}
	for {
		switch layer := c.(type) {
		case *conn:
			w.bottom = layer
			layer.owned.Store(true)
			return w
		case *tls.Conn:
			w.encrypted = true
			c = layer.NetConn()
		case interface{ NetConn() net.Conn }:
			c = layer.NetConn()
		default:
			return nil
		}
	}
}

// TryWrite writes b, which must not be longer than PieceBytes, and never blocks. It does not retain b.
//
// TryWrite returns false if the socket is full or has failed. The Writer then keeps what it could not send, and the
// next call must be to Write, which sends those bytes first or returns the error.
func (w *Writer) TryWrite(b []byte) (sent bool) {
	w.add(b)
	return w.bottom.trySend() && w.err == nil
}

// Write sends what TryWrite has left, and then b, which may be empty. It waits for the socket until the connection's
// write deadline. After an error, the connection cannot be used any more.
func (w *Writer) Write(b []byte) error {
	w.send()
	if !w.encrypted && w.err == nil && len(b) > 0 { // no copy is needed
		_, w.err = w.bottom.socket.Write(b)
		return w.err
	}
	for len(b) > 0 && w.err == nil {
		n := min(len(b), PieceBytes)
		w.add(b[:n])
		w.send()
		b = b[n:]
	}
	return w.err
}

// add passes b through the layers of the connection and into the backlog.
func (w *Writer) add(b []byte) {
	if w.err == nil {
		w.bottom.hold()
		_, w.err = w.top.Write(b)
	}
}

func (w *Writer) send() {
	if w.err == nil {
		w.err = w.bottom.send()
	}
}
