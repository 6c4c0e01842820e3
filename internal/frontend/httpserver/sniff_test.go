package httpserver

import (
	"errors"
	"net"
	"testing"
)

// halfConn counts how often its sending side was closed.
type halfConn struct {
	net.Conn
	closed int
}

func (h *halfConn) CloseWrite() error {
	h.closed++
	return nil
}

// TestSniffedCloseWrite checks that CloseWrite reaches the underlying connection.
func TestSniffedCloseWrite(t *testing.T) {
	half := &halfConn{}
	if err := (&sniffed{Conn: half}).CloseWrite(); err != nil || half.closed != 1 {
		t.Errorf("CloseWrite = %v and reached the connection %d times, want nil and once", err, half.closed)
	}
	here, there := net.Pipe()
	defer here.Close()
	defer there.Close()
	if err := (&sniffed{Conn: here}).CloseWrite(); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("CloseWrite on a pipe: got error %v, want %v", err, errors.ErrUnsupported)
	}
}
