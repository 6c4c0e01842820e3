//go:build unix

package socket

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/net/nettest"
)

// patience is the timeout for events that must happen.
const patience = time.Minute

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns both ends of a new connection. The first is accepted through the listener that wrap returns.
func connect(t *testing.T, network string, wrap func(net.Listener) net.Listener) (here, there net.Conn) {
	t.Helper()
	address := "127.0.0.1:0"
	if network == "unix" {
		var err error
		address, err = nettest.LocalPath()
		must(t, err)
	}
	l, err := net.Listen(network, address)
	must(t, err)
	defer l.Close()
	there, err = net.Dial(network, l.Addr().String())
	must(t, err)
	t.Cleanup(func() { _ = there.Close() })
	here, err = wrap(l).Accept()
	must(t, err)
	t.Cleanup(func() { _ = here.Close() })
	must(t, here.SetDeadline(time.Now().Add(patience)))
	must(t, there.SetDeadline(time.Now().Add(patience)))
	return here, there
}

var certificates = sync.OnceValue(func() []tls.Certificate {
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	return s.TLS.Certificates
})

// secure puts TLS on both ends of a connection and completes the handshake. The client logs its secrets to keys.
func secure(t *testing.T, here, there net.Conn, keys io.Writer) (server, client *tls.Conn) {
	t.Helper()
	server = tls.Server(here, &tls.Config{Certificates: certificates(), SessionTicketsDisabled: true})
	client = tls.Client(there, &tls.Config{InsecureSkipVerify: true, KeyLogWriter: keys})
	done := make(chan error, 1)
	go func() { done <- client.Handshake() }()
	must(t, server.Handshake())
	must(t, <-done)
	return server, client
}

// link is a connection whose one end is written with a Writer.
type link struct {
	*Writer
	here, there net.Conn
}

// forEachLink runs a test with each kind of connection.
func forEachLink(t *testing.T, test func(*testing.T, link)) {
	for _, name := range []string{"tcp", "unix", "tcp+tls"} {
		t.Run(name, func(t *testing.T) {
			network, encrypted := strings.CutSuffix(name, "+tls")
			here, there := connect(t, network, WrapListener)
			if encrypted {
				here, there = secure(t, here, there, nil)
			}
			w := NewWriter(here)
			if w == nil {
				t.Fatalf("NewWriter(%T) = nil, want a Writer", here)
			}
			test(t, link{w, here, there})
		})
	}
}

// noise returns the same bytes for the same seed.
func noise(seed, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b) // never fails
	return b
}

// fill calls TryWrite until the socket is full, and returns all the bytes that it has passed.
func (l link) fill(t *testing.T) (written []byte) {
	t.Helper()
	for i := range 4096 {
		b := noise(i, PieceBytes-i)
		written = append(written, b...)
		sent := l.TryWrite(b)
		clear(b) // the Writer must have its own copy
		if !sent {
			return written
		}
	}
	t.Fatalf("TryWrite sent %d bytes to a peer that does not read, want it to report a full socket", len(written))
	return nil
}

func TestBehavesLikeNetConn(t *testing.T) {
	nettest.TestConn(t, func() (_, _ net.Conn, stop func(), _ error) {
		here, there := connect(t, "tcp", WrapListener)
		return here, Wrap(there), func() { _, _ = here.Close(), there.Close() }, nil
	})
}

// TestErrorsAreThoseOfPackageNet provokes each error on a connection, and compares it with what package net returns.
func TestErrorsAreThoseOfPackageNet(t *testing.T) {
	read := func(c net.Conn) error { _, err := c.Read(make([]byte, 1)); return err }
	write := func(c net.Conn) error { _, err := c.Write(make([]byte, 1)); return err }
	expire := func(here, _ net.Conn) error { return here.SetDeadline(time.Unix(1, 0)) }
	closeHere := func(here, _ net.Conn) error { return here.Close() }
	closeWrite := func(here, _ net.Conn) error { return here.(*net.TCPConn).CloseWrite() }
	closeThere := func(_, there net.Conn) error { return there.Close() }
	for name, c := range map[string]struct {
		cause func(here, there net.Conn) error
		call  func(net.Conn) error
		want  error
	}{
		"read after the deadline":  {expire, read, os.ErrDeadlineExceeded},
		"write after the deadline": {expire, write, os.ErrDeadlineExceeded},
		"read after Close":         {closeHere, read, net.ErrClosed},
		"write after Close":        {closeHere, write, net.ErrClosed},
		"write after CloseWrite":   {closeWrite, write, syscall.EPIPE},
		"read at the end":          {closeThere, read, io.EOF},
	} {
		t.Run(name, func(t *testing.T) {
			plain, there := connect(t, "tcp", func(l net.Listener) net.Listener { return l })
			wrapped := Wrap(plain)
			must(t, c.cause(plain, there))
			got, want := c.call(wrapped), c.call(plain)
			if !errors.Is(got, c.want) || got.Error() != want.Error() || os.IsTimeout(got) != os.IsTimeout(want) {
				t.Errorf("got error %#v (%[1]v), want %#v (%[2]v)", got, want)
			}
		})
	}
}

func TestOtherConnectionsAreLeftAlone(t *testing.T) {
	pipe, _ := net.Pipe()
	wrapped, _ := connect(t, "tcp", WrapListener)
	for _, c := range []net.Conn{pipe, wrapped} {
		if got := Wrap(c); got != c {
			t.Errorf("Wrap(%T) returned another connection, want the same", c)
		}
	}
	if NewWriter(tls.Server(pipe, nil)) != nil {
		t.Error("NewWriter returned a Writer for TLS on a pipe, want nil")
	}
}

// TestWriteAfterFullSocket checks that TryWrite does not block, and that Write first sends what TryWrite has left.
func TestWriteAfterFullSocket(t *testing.T) {
	for name, size := range map[string]int{"empty": 0, "large": 5*PieceBytes + 1} {
		t.Run(name, func(t *testing.T) {
			forEachLink(t, func(t *testing.T, l link) {
				more := noise(-1, size)
				want := append(l.fill(t), more...)
				done := make(chan error, 1)
				go func() { done <- l.Write(more) }()
				got := make([]byte, len(want))
				_, err := io.ReadFull(l.there, got)
				must(t, err)
				must(t, <-done)
				if !bytes.Equal(got, want) {
					t.Errorf("the %d bytes that were received differ from those that were written", len(got))
				}
			})
		})
	}
}

func TestCloseWrite(t *testing.T) {
	forEachLink(t, func(t *testing.T, l link) {
		must(t, l.Write([]byte("x")))
		must(t, l.here.(interface{ CloseWrite() error }).CloseWrite())
		got, err := io.ReadAll(l.there)
		if string(got) != "x" || err != nil {
			t.Errorf("the peer read %q and error %v, want \"x\" and the end", got, err)
		}
	})
}

// TestTryWriteIgnoresDeadline checks that the deadline of an earlier Write does not make TryWrite fail.
func TestTryWriteIgnoresDeadline(t *testing.T) {
	forEachLink(t, func(t *testing.T, l link) {
		must(t, l.here.SetWriteDeadline(time.Unix(1, 0)))
		if !l.TryWrite([]byte("x")) {
			t.Fatal("TryWrite after the deadline = false, want true")
		}
		must(t, l.here.Close())
		got, err := io.ReadAll(l.there)
		if string(got) != "x" || err != nil {
			t.Errorf("the peer read %q and error %v, want \"x\" and the end", got, err)
		}
	})
}

func TestWriteObeysDeadline(t *testing.T) {
	forEachLink(t, func(t *testing.T, l link) {
		l.fill(t)
		must(t, l.here.SetWriteDeadline(time.Unix(1, 0)))
		if err := l.Write(nil); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("Write after the deadline = %v, want a timeout", err)
		}
		// Bytes have been lost, so nothing may follow them.
		must(t, l.here.SetWriteDeadline(time.Time{}))
		if l.TryWrite([]byte("x")) || l.Write([]byte("x")) == nil {
			t.Error("a write after the timeout succeeded, want it to fail")
		}
	})
}

func TestWriteReportsFailureOfTryWrite(t *testing.T) {
	forEachLink(t, func(t *testing.T, l link) {
		must(t, l.here.Close())
		if l.TryWrite([]byte("x")) {
			t.Error("TryWrite after Close = true, want false")
		}
		if err := l.Write(nil); !errors.Is(err, net.ErrClosed) {
			t.Errorf("the next Write = %v, want ErrClosed", err)
		}
	})
}

func TestCloseEndsBlockedWrite(t *testing.T) {
	forEachLink(t, func(t *testing.T, l link) {
		must(t, l.here.SetWriteDeadline(time.Time{}))
		done := make(chan error, 1)
		go func() {
			var err error
			for b := make([]byte, 1<<20); err == nil; {
				err = l.Write(b)
			}
			done <- err
		}()
		_, err := io.CopyN(io.Discard, l.there, PieceBytes)
		must(t, err)
		_ = l.here.Close() // TLS may fail to send its alert
		select {
		case <-done:
		case <-time.After(patience):
			t.Fatal("Write is still blocked after Close, want an error")
		}
	})
}

func TestNoAllocations(t *testing.T) {
	forEachLink(t, func(t *testing.T, l link) {
		there := l.there
		if secured, ok := there.(*tls.Conn); ok {
			there = secured.NetConn() // crypto/tls allocates when it reads
		}
		there = Wrap(there)
		b := make([]byte, 1000)
		exchange := func() {
			if !l.TryWrite(b[:100]) {
				t.Fatal("TryWrite to an empty socket = false, want true")
			}
			_, err := there.Read(b)
			must(t, err)
		}
		// A sync.Pool may drop items at any time, so one exchange without allocations is enough.
		got := testing.AllocsPerRun(1, exchange)
		for i := 0; i < 100 && got > 0; i++ {
			got = testing.AllocsPerRun(1, exchange)
		}
		if got > 0 {
			t.Errorf("TryWrite and Read made %v allocations, want 0", got)
		}
	})
}
