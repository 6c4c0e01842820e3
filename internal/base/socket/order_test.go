package socket

import (
	"net"
	"testing"
)

// slowSocket records what it is sent. It accepts TryWrite only after Write has begun, and calls midway in the middle of
// the first Write.
type slowSocket struct {
	net.Conn
	got    []byte
	midway func()
}

func (s *slowSocket) TryWrite(b []byte) int {
	if len(s.got) == 0 {
		return 0
	}
	s.got = append(s.got, b...)
	return len(b)
}

func (s *slowSocket) Write(b []byte) (int, error) {
	midway := s.midway
	s.midway = func() {}
	s.got = append(s.got, b[:len(b)/2]...)
	midway()
	s.got = append(s.got, b[len(b)/2:]...)
	return len(b), nil
}

// TestWriteOfTLSWaitsItsTurn checks that a record that TLS writes on its own does not end up inside a record that the
// Writer is still sending.
func TestWriteOfTLSWaitsItsTurn(t *testing.T) {
	socket := &slowSocket{}
	c := Wrap(socket)
	socket.midway = func() {
		_, err := c.Write([]byte(", key update"))
		must(t, err)
	}
	w := NewWriter(c)
	if w.TryWrite([]byte("response")) {
		t.Fatal("TryWrite succeeded on a full socket")
	}
	must(t, w.Write(nil))
	if got, want := string(socket.got), "response, key update"; got != want {
		t.Errorf("the socket got %q, want %q", got, want)
	}
}
