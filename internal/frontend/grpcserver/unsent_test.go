package grpcserver

import (
	"crypto/tls"
	"io"
	"net"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/test/bufconn"

	"keelson/internal/base/memory"
	"keelson/internal/base/socket"
)

// testCertificates must not be called for the first time in a synctest bubble, because it uses the network.
var testCertificates = sync.OnceValue(func() []tls.Certificate {
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	return s.TLS.Certificates
})

// finishHandshake is a Config.ConnInfo.
func finishHandshake(c net.Conn) credentials.AuthInfo {
	if tc, ok := c.(*tls.Conn); ok && tc.Handshake() == nil {
		return credentials.TLSInfo{State: tc.ConnectionState()}
	}
	return nil
}

// tlsListener puts TLS on top of package socket, as a member does.
func tlsListener(l net.Listener) net.Listener {
	return tls.NewListener(socket.WrapListener(l), &tls.Config{Certificates: testCertificates()})
}

func tlsClient(nc net.Conn) net.Conn { return tls.Client(nc, &tls.Config{InsecureSkipVerify: true}) }

// slowSocket is the server's end of a connection, whose send buffer a test can declare to be nearly full.
type slowSocket struct {
	net.Conn
	mu      sync.Mutex
	drained chan struct{} // if not nil, Write waits until it is closed
}

// fill makes writes block until drain is called, except that TryWrite still accepts a few bytes.
func (s *slowSocket) fill() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drained = make(chan struct{})
}

func (s *slowSocket) drain() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.drained != nil {
		close(s.drained)
		s.drained = nil
	}
}

func (s *slowSocket) TryWrite(b []byte) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.drained != nil {
		b = b[:min(len(b), 10)]
	}
	n, _ := s.Conn.Write(b) // the tests never fill the connection's real buffer
	return n
}

func (s *slowSocket) Write(b []byte) (int, error) {
	s.mu.Lock()
	drained := s.drained
	s.mu.Unlock()
	if drained != nil {
		<-drained
	}
	return s.Conn.Write(b)
}

func (s *slowSocket) Close() error {
	defer s.drain()
	return s.Conn.Close()
}

// slowListener accepts a single connection, as the given socket.
type slowListener struct {
	net.Listener
	socket *slowSocket
}

func (l slowListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.socket.Conn = c
	return l.socket, nil
}

// unsentBytes is the size of a response that the reader writes itself, and that is large enough to be charged.
const unsentBytes = inlineWriteBytes - 1000

// withUnsent runs a test in a synctest bubble, with a TLS connection whose only output is the rest of a response to
// stream 1. That rest is held below TLS, because it did not fit into the socket.
func withUnsent(t *testing.T, test func(*testing.T, *Server, *slowSocket, *rawClient)) {
	testCertificates()
	inBubble(t, func(t *testing.T) {
		s := serverOf(t, Config{Memory: budgetOf(t, 16<<20), ConnInfo: finishHandshake})
		s.HandleUnary("/test.Inline/Get", func(c *Call) { c.Reply(pattern(unsentBytes)) })
		l, sock := bufconn.Listen(256<<10), &slowSocket{}
		go func() { _ = s.Serve(tlsListener(slowListener{l, sock})) }() // Dial fails if this does
		t.Cleanup(s.Stop)
		nc, err := l.Dial()
		if err != nil {
			t.Fatal(err)
		}
		c := rawOn(t, tlsClient(nc))
		c.write([]byte(http2.ClientPreface))
		c.must(c.fr.WriteSettings())
		c.roundTrip()
		synctest.Wait()
		sock.fill()
		c.call("/test.Inline/Get", "")
		synctest.Wait()
		test(t, s, sock, c)
	})
}

func TestUnsentBytesAreChargedUntilSent(t *testing.T) {
	withUnsent(t, func(t *testing.T, s *Server, sock *slowSocket, c *rawClient) {
		if got, want := charged(s, memory.Responses), unsentBytes-smallOutputBytes; got < want {
			t.Errorf("%d bytes are charged while the socket is full, want at least %d", got, want)
		}
		sock.drain()
		wantIn(t, c.until("headers 1 end=true"), "headers 1 end=true grpc-status=0")
		synctest.Wait()
		if got := charged(s, memory.Responses); got != 0 {
			t.Errorf("%d bytes are charged after the response was read, want 0", got)
		}
	})
}

func TestUnsentBytesAreFoundStalled(t *testing.T) {
	withUnsent(t, func(t *testing.T, s *Server, _ *slowSocket, _ *rawClient) {
		s.mu.Lock()
		owner := accountOwner{s.mu.conns}
		s.mu.Unlock()
		const allowed = time.Second
		if owner.ResetStalled(allowed) {
			t.Fatal("ResetStalled at its first look = true, want false")
		}
		pass(allowed)
		if !owner.ResetStalled(allowed) {
			t.Fatal("ResetStalled after the allowed time = false, want true")
		}
		pass(allowed)
		if got := held(s.cfg.Memory); got != 0 {
			t.Errorf("the connection still holds %d bytes, want it to be closed", got)
		}
	})
}

func TestGracefulStopSendsUnsentBytes(t *testing.T) {
	withUnsent(t, func(t *testing.T, s *Server, sock *slowSocket, c *rawClient) {
		go s.GracefulStop()
		pass(time.Duration(finalGoAwayAfter + 2*lingerTime))
		sock.drain()
		wantIn(t, c.until("goaway"), "headers 1 end=true grpc-status=0")
		wantIn(t, c.until("goaway"), "goaway 1 NO_ERROR")
		if got := c.until(""); got != io.EOF.Error() {
			t.Errorf("the last GOAWAY was followed by %q, want EOF", got)
		}
	})
}
