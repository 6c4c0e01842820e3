package grpcserver

import (
	"encoding/binary"
	"errors"
	"net"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
)

// smallSends is a listener whose connections have small send buffers.
type smallSends struct{ net.Listener }

func (l smallSends) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		err = c.(*net.TCPConn).SetWriteBuffer(4 << 10)
	}
	return c, err
}

// TestFlushNeverWaits checks that Flush writes to a single connection without blocking. When the
// send buffer is full, the messages wait, complete and in order.
func TestFlushNeverWaits(t *testing.T) {
	t.Run("plain", func(t *testing.T) { testFlushNeverWaits(t, false) })
	t.Run("TLS", func(t *testing.T) { testFlushNeverWaits(t, true) })
}

func testFlushNeverWaits(t *testing.T, encrypted bool) {
	const messages, size = 400, 3000
	s := serverOf(t, Config{ConnInfo: finishHandshake})
	opened := make(chan *Stream, 1)
	s.HandleStream("/test.Inline/Push", func(st *Stream) (StreamHandler, error) {
		opened <- st
		return &echoStream{s: st}, nil
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l = smallSends{l}
	if encrypted {
		l = tlsListener(l)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			t.Errorf("Serve = %v, want nil or ErrServerStopped", err)
		}
	})
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if encrypted {
		nc = tlsClient(nc)
	}
	c := rawOn(t, nc)
	c.write([]byte(http2.ClientPreface))
	c.must(c.fr.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 8 << 20}))
	c.must(c.fr.WriteWindowUpdate(0, 8<<20))
	c.open(false, "/test.Inline/Push")
	st := <-opened
	var r Replies
	for i := range messages { // the client does not read, so a blocking write would never return
		msg := make([]byte, size)
		binary.BigEndian.PutUint32(msg, uint32(i))
		if err := r.Send(st, msg); err != nil {
			t.Fatal(err)
		}
		r.Flush()
	}
	var got []byte
	for len(got) < messages*(prefixBytes+size) {
		f, err := c.fr.ReadFrame()
		c.must(err)
		if data, ok := f.(*http2.DataFrame); ok {
			got = append(got, data.Data()...)
		}
	}
	for i := range messages {
		msg := got[i*(prefixBytes+size)+prefixBytes:]
		if n := binary.BigEndian.Uint32(msg); n != uint32(i) {
			t.Fatalf("got message %d, want message %d", n, i)
		}
	}
}

// TestFlushToMany checks that messages to many connections arrive complete and in order, although
// the clients do not read for a while.
func TestFlushToMany(t *testing.T) {
	const conns, rounds, size = 3 * batchWriterShare, 40, 3000
	s := serverOf(t, Config{})
	opened := make(chan *Stream, 1)
	s.HandleStream("/test.Inline/Push", func(st *Stream) (StreamHandler, error) {
		opened <- st
		return &echoStream{s: st}, nil
	})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(smallSends{l}) }()
	t.Cleanup(func() {
		s.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			t.Errorf("Serve = %v, want nil or ErrServerStopped", err)
		}
	})
	var clients []*rawClient
	var streams []*Stream
	for range conns {
		nc, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		c := rawOn(t, nc)
		c.write([]byte(http2.ClientPreface))
		c.must(c.fr.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 8 << 20}))
		c.must(c.fr.WriteWindowUpdate(0, 8<<20))
		c.open(false, "/test.Inline/Push")
		clients, streams = append(clients, c), append(streams, <-opened)
	}
	var r Replies
	for i := range rounds {
		msg := make([]byte, size)
		binary.BigEndian.PutUint32(msg, uint32(i))
		for _, st := range streams {
			if err := r.Send(st, msg); err != nil {
				t.Fatal(err)
			}
		}
		r.Flush()
	}
	for _, c := range clients {
		var got []byte
		for len(got) < rounds*(prefixBytes+size) {
			f, err := c.fr.ReadFrame()
			c.must(err)
			if data, ok := f.(*http2.DataFrame); ok {
				got = append(got, data.Data()...)
			}
		}
		for i := range rounds {
			if n := binary.BigEndian.Uint32(got[i*(prefixBytes+size)+prefixBytes:]); n != uint32(i) {
				t.Fatalf("got message %d, want message %d", n, i)
			}
		}
	}
}

// TestNonblockingWriteIsNoStall checks that a nonblocking write is not mistaken for a write that has blocked
// for too long.
func TestNonblockingWriteIsNoStall(t *testing.T) {
	s := serverOf(t, Config{SourcesPinFiles: func() bool { return true }})
	there, here := net.Pipe()
	defer there.Close()
	c := newConn(s, here, true)
	defer c.memory.Close()
	c.mu.Lock()
	c.mu.keepalive.handshakeUntil = 0
	c.mu.out.writing = true // as writeNonblockingUnlocking does
	c.mu.Unlock()
	c.tick(s.time.now() + instant(s.cfg.KeepAliveTimeout))
	c.mu.Lock()
	c.mu.out.writing = false
	c.mu.Unlock()
	go func() { _, _ = here.Write([]byte("x")) }()
	if _, err := there.Read(make([]byte, 1)); err != nil {
		t.Fatalf("the connection was cut off: %v", err)
	}
}
