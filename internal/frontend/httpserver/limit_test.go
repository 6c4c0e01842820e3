package httpserver

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"keelson/internal/base/clock"
	"keelson/internal/testing/fakeclock"
)

// TestEvictIdle checks that a new connection evicts the longest-idle one, but never one that is serving a
// request or has not yet had time to send one.
func TestEvictIdle(t *testing.T) {
	clk := fakeclock.New(time.Unix(1, 0))
	arrived, goOn := make(chan struct{}), make(chan struct{})
	cfg := frontConfig(nil)
	cfg.HTTP = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/long" {
			arrived <- struct{}{}
			<-goOn
		}
		_, _ = io.WriteString(w, "hello "+r.URL.Path)
	})
	l := &counted{Listener: listen(t)}
	f := Serve(NewConns(func() int { return 3 }).EvictIdle(clk).Limit(l), cfg)
	defer shutdown(t, f)
	long, response := dial(t, f), make(chan string)
	go func() { response <- fetch(t, long, "/long") }()
	<-arrived
	silent, served := dial(t, f), dial(t, f)
	fetch(t, served, "/1") // this connection was accepted last, so the silent connection is older
	clk.Advance(minIdle / 2)
	newest := dial(t, f)
	clk.BlockUntil(1)
	if n := l.count(); n != 4 {
		t.Errorf("%d accepted, want the new one, too", n)
	}
	fetch(t, served, "/2") // the silent connection remains the oldest
	clk.Advance(minIdle / 2)
	if _, err := silent.Read(make([]byte, 1)); err == nil {
		t.Error("the idle connection is still open")
	}
	if got := fetch(t, newest, "/3"); got != "hello /3" {
		t.Errorf("response body = %q, want \"hello /3\"", got)
	}
	if got := fetch(t, served, "/4"); got != "hello /4" {
		t.Errorf("response body = %q, want \"hello /4\"", got)
	}
	close(goOn)
	if got := <-response; got != "hello /long" {
		t.Errorf("response body = %q, want \"hello /long\"", got)
	}
}

// TestSharedLimit checks that connections on one listener count against the limit of another.
func TestSharedLimit(t *testing.T) {
	conns := NewConns(func() int { return 2 }) // each listener reserves a slot for its next connection
	one, two := &counted{Listener: listen(t)}, &counted{Listener: listen(t)}
	f := Serve(conns.Limit(one), frontConfig(nil))
	first := dial(t, f)
	fetch(t, first, "/")
	second := dial(t, f)
	fetch(t, second, "/")
	g := Serve(conns.Limit(two), frontConfig(nil))
	third := dial(t, g)
	if n := two.count(); n != 0 {
		t.Errorf("the second listener accepted %d connections at the shared limit, want 0", n)
	}
	_, _ = first.Close(), second.Close()
	if got := fetch(t, third, "/3"); got != "hello /3" {
		t.Errorf("response body = %q, want \"hello /3\"", got)
	}
	shutdown(t, f)
	shutdown(t, g)
}

// TestGRPCStays checks that a silent connection is evicted but a gRPC connection is not.
func TestGRPCStays(t *testing.T) {
	clk := fakeclock.New(time.Unix(1, 0))
	srv := grpc.NewServer()
	f := Serve(NewConns(func() int { return 2 }).EvictIdle(clk).Limit(listen(t)), frontConfig(srv))
	speaks, silent := dial(t, f), dial(t, f)
	if _, err := io.WriteString(speaks, preface+"\x00\x00\x00\x04\x00\x00\x00\x00\x00"); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(speaks, make([]byte, 9)); err != nil {
		t.Fatal(err)
	}
	newest := dial(t, f)
	clk.BlockUntil(1)
	clk.Advance(minIdle)
	if got := fetch(t, newest, "/"); got != "hello /" {
		t.Errorf("response body = %q, want \"hello /\"", got)
	}
	if _, err := silent.Read(make([]byte, 1)); err == nil {
		t.Error("the idle connection is still open")
	}
	if _, err := speaks.Read(make([]byte, 1)); err != nil {
		t.Errorf("reading from the gRPC connection: got error %v, want it to stay open", err)
	}
	srv.Stop()
	shutdown(t, f)
}

// TestClosedDuringRequest checks that a connection that is closed during a request does not become a
// candidate for eviction when the request ends.
func TestClosedDuringRequest(t *testing.T) {
	c := NewConns(func() int { return 1 }).EvictIdle(fakeclock.New(time.Unix(1, 0)))
	conn, other := net.Pipe()
	defer other.Close()
	if !c.acquire(nil) {
		t.Fatal("acquire = false, want true")
	}
	l := c.hold(conn)
	l.request(1)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l.request(-1)
	if n := c.mu.idle.Len(); n != 0 || c.mu.open != 0 {
		t.Errorf("got %d idle and %d open connections, want none", n, c.mu.open)
	}
}

// If all other connections are busy, a new connection takes the slot of the first connection to become idle.
func TestEvictIdleAfterRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewConns(func() int { return 1 }).EvictIdle(clock.Real{})
		conn, other := net.Pipe()
		defer other.Close()
		c.acquire(nil)
		busy := c.hold(conn)
		busy.request(1)
		acquired := make(chan bool, 1)
		go func() { acquired <- c.acquire(t.Context().Done()) }()
		synctest.Wait()
		busy.request(-1)
		<-time.After(2 * minIdle) // virtual time
		if len(acquired) == 0 {
			t.Error("the new connection still waits, want it to replace the idle one")
		}
	})
}

// fromHost is a connection with the given remote address.
type fromHost struct {
	net.Conn
	ip net.IP
}

func (c fromHost) RemoteAddr() net.Addr { return &net.TCPAddr{IP: c.ip} }

// TestEvictBusy checks that a host whose connections are all busy loses them, oldest first, and that their
// requests end although net/http has stopped reading.
func TestEvictBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, cfg, ended := newQueue(&net.TCPAddr{}), frontConfig(nil), make(chan string, 5)
		cfg.Memory, cfg.Clock = runBudget(t, 1<<30), clock.Real{}
		cfg.HTTP = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
			ended <- r.URL.Path
		})
		f := Serve(NewConns(func() int { return 3 }).EvictBusy(clock.Real{}).Limit(l), cfg)
		t.Cleanup(func() { _ = f.Shutdown(t.Context()) }) // the context has ended, so connections are closed
		for i, host := range []byte{1, 2, 2, 2, 3} {
			near, far := net.Pipe()
			defer near.Close()
			l.put(fromHost{far, net.IPv4(10, 0, 0, host)})
			fmt.Fprintf(near, "POST /%d HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n", i)
			synctest.Wait()
		}
		if len(ended) != 2 {
			t.Fatalf("%d requests have ended, want 2", len(ended))
		}
		if first, second := <-ended, <-ended; first != "/1" || second != "/2" {
			t.Errorf("requests %s and %s have ended, want /1 and /2, the oldest of the largest host", first, second)
		}
	})
}
