package grpcserver

import (
	"bytes"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/test/bufconn"

	"keelson/internal/base/clock"
	"keelson/internal/testing/fakeclock"
)

// These tests check that heavy or slow but honest clients wait instead of being rejected.

// roundTrip returns the frames that the server sends until it has acknowledged a ping.
func (c *rawClient) roundTrip() string {
	c.must(c.fr.WritePing(false, [8]byte{0x77}))
	return c.until("ping ack=true 77")
}

func TestServeWithoutKeepAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serverOf(t, Config{KeepAliveInterval: time.Second})
		defer s.Stop()
		l := bufconn.Listen(1 << 16)
		go func() { _ = s.ServeWithoutKeepAlive(l) }()
		client := raw(t, l)
		for i := range 4 * maxPingStrikes {
			got := client.roundTrip()
			unwanted := strings.Contains(got, "goaway") || strings.Contains(got, "ping ack=false")
			if unwanted || !strings.Contains(got, "ping ack=true") {
				t.Fatalf("ping %d: got %q, want an acknowledgement, no GOAWAY and no ping of the server", i, got)
			}
			<-time.After(2 * time.Second) // virtual time
		}
	})
}

func TestPausedConnectionIsClosedOnlyUnderPressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pressure atomic.Bool
		s := serverOf(t, Config{Clock: clock.Real{}, UnderPressure: pressure.Load})
		defer s.Stop()
		here, there := net.Pipe()
		defer here.Close()
		closed := make(chan struct{}, 1)
		go func() {
			s.ServeConn(there) // its first write blocks, because the client does not read
			closed <- struct{}{}
		}()
		<-time.After(3 * defaultPingTimeout) // virtual time
		if len(closed) > 0 {
			t.Fatal("the paused connection was closed without pressure")
		}
		pressure.Store(true)
		<-time.After(2 * defaultPingTimeout) // virtual time
		if len(closed) == 0 {
			t.Error("the paused connection is still open under pressure")
		}
	})
}

func TestPausedStreamIsResetOnlyUnderPressure(t *testing.T) {
	clk := fakeclock.New(epoch())
	var pressure atomic.Bool
	checked := make(chan struct{}, 1)
	cfg := still(clk)
	cfg.UnderPressure = func() bool {
		select {
		case checked <- struct{}{}:
		default:
		}
		return pressure.Load()
	}
	const size = restBytes + 2*chunkBytes
	src := newTestSource(bytes.NewReader(make([]byte, size)))
	c := raw(t, listen(t, fromOn(t, cfg, size, src)))
	c.call("/test.Inline/From", "")
	stop := keepMoving(clk, time.Duration(stalledAfter))
	<-checked
	<-checked
	stop()
	if got := c.roundTrip(); strings.Contains(got, "reset") {
		t.Fatalf("without pressure: got %q, want no reset", got)
	}
	pressure.Store(true)
	stop = keepMoving(clk, time.Duration(stalledAfter))
	wantIn(t, c.until("reset"), "reset 1 ENHANCE_YOUR_CALM")
	stop()
	src.onlyOnce(t)
}

func TestManyCancellationsAreSlowedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst, calls = 5, 205
		client := raw(t, listen(t, serverOf(t, Config{Limits: Limits{ResetBurst: burst}})))
		start := time.Now()
		for range calls {
			client.must(client.fr.WriteRSTStream(client.call("/test.Inline/Wait", ""), http2.ErrCodeCancel))
		}
		client.roundTrip()
		wantIn(t, client.roundTrip(), "ping ack=true 77")
		want := (calls-burst)*cancelPause - time.Millisecond
		if got := time.Since(start); got < want {
			t.Errorf("the reader paused for %v of virtual time, want at least %v", got, want)
		}
	})
}

// The beginnings of many long requests may exceed MaxPartialBytes, because flow control allows them.
func TestBurstOfLongRequests(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{Limits: Limits{MaxPartialBytes: 100_000}})))
	message := framed(strings.Repeat("x", 50_000))
	for range 10 {
		client.must(client.fr.WriteData(client.open(false, "/test.Inline/Unary"), false, message[:16_000]))
	}
	if got := client.roundTrip(); strings.Contains(got, "headers") {
		t.Errorf("got %q, want no request to be rejected", got)
	}
}

// Once long messages have used their share of the total, each connection sends one at a time.
func TestLongRequestsOfAllConnectionsTakeTurns(t *testing.T) {
	const size = 1 << 20
	s := serverOf(t, Config{Limits: Limits{TotalPartialBytes: longShare * size * 5 / 2}})
	l := listen(t, s)
	message := framed(strings.Repeat("x", size))
	for i, want := range []int64{2, 3, 4} {
		client := raw(t, l)
		for range 3 {
			client.must(client.fr.WriteData(client.open(false, "/test.Inline/Unary"), false, message[:prefixBytes]))
		}
		client.roundTrip()
		if got := s.budget.admitted.Load() / size; got != want {
			t.Errorf("with %d connections: got %d admitted messages, want %d", i+1, got, want)
		}
	}
}

func TestHTTPRequestsBeyondTheLimitWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var started atomic.Int64
		finish := make(chan struct{})
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/watch" {
				w.(http.Flusher).Flush()
				<-r.Context().Done()
				return
			}
			started.Add(1)
			<-finish
		})
		client := raw(t, listen(t, serverOf(t, Config{HTTP: handler, Limits: Limits{MaxHTTPHandlers: 2}})))
		var ids []uint32
		for _, path := range []string{"/watch", "/watch", "/watch", "/", "/", "/", "/"} {
			ids = append(ids, client.open(true, path, ":method", "GET", "content-type", ""))
		}
		client.must(client.fr.WriteRSTStream(ids[5], http2.ErrCodeCancel))
		synctest.Wait()
		if n := started.Load(); n != 2 {
			t.Errorf("got %d running handlers other than the watches, want 2", n)
		}
		close(finish)
		last := fmt.Sprintf("headers %d end=true", ids[6])
		wantIn(t, client.until(last), last+" :status=200")
		if n := started.Load(); n != 3 {
			t.Errorf("got %d handlers in all, want 3, because one request was canceled while it waited", n)
		}
	})
}
