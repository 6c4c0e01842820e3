package grpcserver

import (
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"keelson/internal/testing/fakeclock"
)

// readSizes records the buffer size of each read.
type readSizes struct {
	net.Conn
	sizes chan int
}

func (r *readSizes) Read(p []byte) (int, error) {
	r.sizes <- len(p)
	return r.Conn.Read(p)
}

// TestSilentConnectionIsSmall checks that the read buffer shrinks when the connection is silent,
// and grows again.
func TestSilentConnectionIsSmall(t *testing.T) {
	clk := fakeclock.New(epoch())
	s := serverOf(t, Config{Clock: clk})
	l := bufconn.Listen(256 << 10)
	sizes := make(chan int, 1000)
	served := make(chan struct{})
	go func() {
		defer close(served)
		there, err := l.Accept()
		if err != nil {
			t.Error(err)
			return
		}
		s.ServeConn(&readSizes{there, sizes})
	}()
	nc, err := l.Dial()
	if err != nil {
		t.Fatal(err)
	}
	client := rawOn(t, nc)
	client.write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
	client.must(client.fr.WriteSettings())
	for range 3 {
		client.call("/test.Inline/Unary", strings.Repeat("x", 15_000))
		client.until("headers")
		client.until("headers")
		for next(t, sizes) <= minReadBuffer {
		}
		stop := keepMoving(clk, time.Second)
		for next(t, sizes) != minReadBuffer {
		}
		stop()
	}
	_ = nc.Close()
	<-served
	s.Stop()
	if s.mu.conns != nil {
		t.Error("a connection is still on the list")
	}
}

// next returns the next size, or fails after a timeout.
func next(t *testing.T, sizes chan int) int {
	t.Helper()
	select {
	case n := <-sizes:
		return n
	case <-testContext(t).Done():
		t.Fatal("timed out waiting for a read")
		return 0
	}
}
