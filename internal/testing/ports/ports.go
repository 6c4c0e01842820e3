package ports

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"testing"
)

// Ephemeral ports start at 32768 on Linux and at 49152 on other systems.
const lowest, highest = 15_000, 32_000

// Address returns a host:port that is reserved until the end of the test.
func Address(t testing.TB) string {
	t.Helper()
	addr, reservation, err := Reserve()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = reservation.Close() })
	return addr
}

// Reserve returns a host:port that is reserved until the returned Closer is closed or the process exits.
func Reserve() (addr string, reservation io.Closer, err error) {
	for range 1000 {
		addr = fmt.Sprintf("127.0.0.1:%d", lowest+rand.IntN(highest-lowest))
		if reservation, err = reserve(addr); err == nil {
			return addr, reservation, nil
		}
	}
	return "", nil, fmt.Errorf("no free port: %w", err)
}

func reserve(addr string) (io.Closer, error) {
	reservation, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, err
	}
	// Probe by dialing, not by listening: a child forked in the meantime would hold the port until its exec.
	if conn, err := net.Dial("tcp", addr); err == nil {
		return nil, errors.Join(fmt.Errorf("%s is in use", addr), conn.Close(), reservation.Close())
	}
	return reservation, nil
}
