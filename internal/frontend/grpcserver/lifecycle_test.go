package grpcserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/testing/fakeclock"
)

func epoch() time.Time { return time.Date(2024, 5, 1, 12, 0, 0, 0, time.UTC) }

// TestGracefulStop checks that running calls end normally and that the client gets GOAWAY.
func TestGracefulStop(t *testing.T) {
	s := serverOf(t, Config{})
	release := make(chan struct{})
	entered := make(chan struct{}, 1)
	s.HandleUnary("/test.Inline/Hold", func(c *Call) {
		entered <- struct{}{}
		c.Go(func(context.Context) { <-release; c.Reply(nil) })
	})
	l := listen(t, s)
	cc := dial(t, l)
	responded := make(chan error, 1)
	go func() {
		responded <- cc.Invoke(testContext(t), "/test.Inline/Hold", value(""), new(bytesValue))
	}()
	<-entered
	client := raw(t, l)
	client.until("settings ack=true")
	stopped := make(chan struct{})
	go func() { s.GracefulStop(); close(stopped) }()
	client.until("goaway 2147483647 NO_ERROR graceful_stop")
	ping, err := client.fr.ReadFrame()
	if err != nil {
		t.Fatal(err)
	}
	// The client may open a stream before it sees the first GOAWAY.
	client.call("/test.Inline/Unary", "x")
	client.must(client.fr.WriteRawFrame(6, 1, 0, []byte(pingData(ping))))
	all := client.until("goaway")
	wantIn(t, all, "headers 1 end=true")
	wantIn(t, all, "goaway 1 NO_ERROR graceful_stop")
	_ = client.nc.Close()
	close(release)
	if err := <-responded; err != nil {
		t.Fatal(err)
	}
	<-stopped
	if _, err := l.Dial(); err == nil {
		t.Fatal("Dial succeeded after GracefulStop, want an error")
	}
	if err := s.Serve(l); !errors.Is(err, grpc.ErrServerStopped) {
		t.Fatalf("Serve after GracefulStop: got error %v, want %v", err, grpc.ErrServerStopped)
	}
}

// TestStop checks that Stop cancels the contexts of running calls.
func TestStop(t *testing.T) {
	s := serverOf(t, Config{})
	entered, ended := make(chan struct{}), make(chan error, 1)
	s.HandleUnary("/test.Inline/Hold", func(c *Call) {
		c.OnAbandon(func(err error) { ended <- err; c.Fail(err) })
		close(entered)
	})
	cc := dial(t, listen(t, s))
	responded := make(chan error, 1)
	go func() {
		responded <- cc.Invoke(testContext(t), "/test.Inline/Hold", value(""), new(bytesValue))
	}()
	<-entered
	s.Stop()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Fatalf("handler after Stop: got error %v, want %v", err, context.Canceled)
	}
	if err := <-responded; status.Code(err) != codes.Unavailable {
		t.Fatalf("call in flight during Stop: got error %v, want code Unavailable", err)
	}
	s.Stop()
	s.GracefulStop()
}

// TestNoGoroutineStays checks that Stop ends all goroutines of the server.
func TestNoGoroutineStays(t *testing.T) {
	before := runtime.NumGoroutine()
	t.Run("serve", func(t *testing.T) {
		_, cc := start(t, Config{})
		for _, method := range unaryMethods {
			if err := cc.Invoke(testContext(t), method, value("x"), new(bytesValue)); err != nil {
				t.Fatal(err)
			}
		}
		open(t, cc, testContext(t), "/test.Echo/Bidi")
		open(t, cc, testContext(t), "/test.Inline/Bidi")
	})
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	limit := time.Now().Add(patience)
	for runtime.NumGoroutine() > before {
		<-ticker.C
		if time.Now().After(limit) {
			buf := make([]byte, 1<<20)
			t.Fatalf("got %d goroutines, want %d as before:\n%s",
				runtime.NumGoroutine(), before, buf[:runtime.Stack(buf, true)])
		}
	}
}

// TestServerPings checks that a silent client gets a ping, and that its connection is closed if it
// does not respond.
func TestServerPings(t *testing.T) {
	clk := fakeclock.New(epoch())
	l := listen(t, serverOf(t, Config{Clock: clk, KeepAliveInterval: time.Minute, KeepAliveTimeout: 1000 * time.Hour}))
	client := raw(t, l)
	client.until("settings ack=true")
	for range 2 {
		stop := keepMoving(clk, time.Minute)
		client.until("ping ack=false")
		stop()
		client.must(client.fr.WritePing(true, [8]byte{}))
	}
	stop := keepMoving(clk, 1000*time.Hour)
	for end := ""; !strings.Contains(end, "closed pipe") && !strings.Contains(end, "EOF"); {
		end = client.until("ping ack=false")
	}
	stop()
}

// keepMoving advances a clock repeatedly, because goroutines set their timers at unknown times.
func keepMoving(clk *fakeclock.Clock, d time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		ticker := time.NewTicker(2 * time.Millisecond)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				clk.Advance(d)
			case <-ctx.Done():
				return
			}
		}
	}()
	return func() { cancel(); <-stopped }
}

// TestTooManyPings checks that the connection is closed after too many pings.
func TestTooManyPings(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{})))
	for range 10 {
		if client.fr.WritePing(false, [8]byte{}) != nil {
			break
		}
	}
	wantIn(t, client.until("goaway"), "goaway 0 ENHANCE_YOUR_CALM too_many_pings")
}

// TestPingsAmidResponses checks that pings between responses do not count as strikes. Clients measure their
// bandwidth with them.
func TestPingsAmidResponses(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{})))
	for range 20 {
		id := client.call("/test.Inline/Unary", "")
		client.until(fmt.Sprintf("headers %d end=true", id))
		client.must(client.fr.WritePing(false, [8]byte{}))
		if got := client.until("ping ack=true"); strings.Contains(got, "goaway") {
			t.Fatalf("got GOAWAY for pings between responses: %s", got)
		}
	}
}

// TestHandshakeTimeout checks that a connection without a preface is closed.
func TestHandshakeTimeout(t *testing.T) {
	clk := fakeclock.New(epoch())
	nc, err := listen(t, serverOf(t, Config{Clock: clk})).Dial()
	if err != nil {
		t.Fatal(err)
	}
	defer keepMoving(clk, time.Minute)()
	if _, err := io.Copy(io.Discard, nc); err != nil && !errors.Is(err, io.ErrClosedPipe) {
		t.Fatalf("reading from a connection without a handshake: got error %v, want the server to close it", err)
	}
}

// pingData returns the data that the acknowledgment of a ping must repeat.
func pingData(f http2.Frame) string {
	data := f.(*http2.PingFrame).Data
	return string(data[:])
}

// TestConnectionThatComesLate checks that a connection opened during GracefulStop gets SETTINGS before
// GOAWAY.
func TestConnectionThatComesLate(t *testing.T) {
	s := serverOf(t, Config{})
	l := listen(t, s)
	open(t, dial(t, l), testContext(t), "/test.Inline/Bidi") // GracefulStop waits for this stream
	early := raw(t, l)
	early.until("settings ack=true")
	stopped := make(chan struct{})
	go func() { s.GracefulStop(); close(stopped) }()
	early.until("goaway")
	here, there := net.Pipe()
	go s.ServeConn(there)
	late := rawOn(t, here)
	if got := late.until("goaway"); !strings.HasPrefix(got, "settings ack=false") {
		t.Fatalf("got frames %s, want SETTINGS first", got)
	}
	s.Stop()
	<-stopped
}

// TestNoTicksDuringHandshake checks that a due ping causes no repeated ticks before the handshake
// is complete.
func TestNoTicksDuringHandshake(t *testing.T) {
	clk := fakeclock.New(epoch())
	s := serverOf(t, Config{Clock: clk, KeepAliveInterval: time.Second})
	here, there := net.Pipe()
	served := make(chan struct{})
	go func() { s.ServeConn(there); close(served) }()
	clk.BlockUntil(1)
	for range 5 {
		clk.Advance(20 * time.Second)
		clk.BlockUntil(1) // wait for the timer goroutine
	}
	_ = here.Close()
	<-served
	s.Stop()
}
