package grpcserver

import (
	"bytes"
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
	inBubble(t, func(t *testing.T) {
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

func TestPausedConnectionIsClosedOnlyIfItPinsFiles(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var pinned atomic.Bool
		s := serverOf(t, Config{Clock: clock.Real{}, SourcesPinFiles: pinned.Load})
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
			t.Fatal("the paused connection was closed although no files are pinned")
		}
		pinned.Store(true)
		<-time.After(2 * defaultPingTimeout) // virtual time
		if len(closed) == 0 {
			t.Error("the paused connection is still open although files are pinned")
		}
	})
}

func TestPausedStreamIsResetOnlyIfItPinsFiles(t *testing.T) {
	clk := fakeclock.New(epoch())
	var pinned atomic.Bool
	checked := make(chan struct{}, 1)
	cfg := still(clk)
	cfg.SourcesPinFiles = func() bool {
		select {
		case checked <- struct{}{}:
		default:
		}
		return pinned.Load()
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
		t.Fatalf("without pinned files: got %q, want no reset", got)
	}
	pinned.Store(true)
	stop = keepMoving(clk, time.Duration(stalledAfter))
	wantIn(t, c.until("reset"), "reset 1 ENHANCE_YOUR_CALM")
	stop()
	src.onlyOnce(t)
}

func TestManyCancellationsAreSlowedDown(t *testing.T) {
	inBubble(t, func(t *testing.T) {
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

func TestHTTPRequestsWaitForMemory(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var started atomic.Int64
		finish := make(chan struct{})
		handler := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			started.Add(1)
			<-finish
		})
		budget := budgetOf(t, 32<<20)
		occupy(t, budget, 86)
		client := raw(t, listen(t, serverOf(t, Config{HTTP: handler, Memory: budget})))
		const requests = 10
		var ids []uint32
		for range requests {
			ids = append(ids, client.open(true, "/", ":method", "GET", "content-type", ""))
		}
		client.must(client.fr.WriteRSTStream(ids[requests-2], http2.ErrCodeCancel))
		synctest.Wait()
		if got, want := started.Load(), int64(allowanceBytes/handlerBytes); got != want {
			t.Errorf("got %d running handlers, want %d", got, want)
		}
		close(finish)
		client.awaitEnds(requests - 1)
		if got := started.Load(); got != requests-1 {
			t.Errorf("got %d handlers in all, want %d, because one request was canceled while it waited", got, requests-1)
		}
	})
}
