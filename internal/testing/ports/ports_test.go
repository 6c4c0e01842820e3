package ports

import (
	"net"
	"testing"
)

// TestReserve checks that an address cannot be reserved while it is already reserved or a server listens on it.
func TestReserve(t *testing.T) {
	addr, reservation, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := reserve(addr); err == nil {
		t.Errorf("reserving %v a second time succeeded, want an error", addr)
	}
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if err := reservation.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := reserve(addr); err == nil {
		t.Error("reserve succeeded while a server listens on the port, want an error")
	}
}
