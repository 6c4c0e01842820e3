package grpcserver

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"keelson/internal/testing/fakeclock"
)

// TestResetsAfterStall checks that a client may reset many old calls at once. Many resets of new
// calls slow the connection down (TestManyCancellationsAreSlowedDown).
func TestResetsAfterStall(t *testing.T) {
	clk := fakeclock.New(epoch())
	client := raw(t, listen(t, serverOf(t, Config{Clock: clk, Limits: Limits{ResetBurst: 5, ResetsPerSecond: 1}})))
	var calls []uint32
	for range 100 {
		calls = append(calls, client.call("/test.Inline/Wait", ""))
	}
	client.must(client.fr.WritePing(false, [8]byte{1}))
	client.until("ping ack=true 01")
	clk.Advance(2 * time.Second)
	for _, id := range calls {
		client.must(client.fr.WriteRSTStream(id, http2.ErrCodeCancel))
	}
	client.must(client.fr.WritePing(false, [8]byte{2}))
	wantIn(t, client.until("ping ack=true 02"), "ping ack=true 02")
}

// TestBusyIsNoFlood checks that a busy client may send any number of pings between responses, and
// any number of window updates for closed streams.
func TestBusyIsNoFlood(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{Limits: Limits{ControlBurst: 5}})))
	for range 50 {
		id := client.call("/test.Inline/Unary", "")
		client.until(fmt.Sprintf("headers %d end=true", id))
		client.must(client.fr.WriteWindowUpdate(id, 100))
		client.must(client.fr.WritePing(false, [8]byte{1}))
	}
	client.must(client.fr.WritePing(false, [8]byte{9}))
	wantIn(t, client.until("ping ack=true 09"), "ping ack=true 09")
}

// TestCancelAfterResponse checks that a client may cancel any number of streams that it got a response from.
// clientv3 does that in KeepAliveOnce, and with each watch for a lock.
func TestCancelAfterResponse(t *testing.T) {
	clk := fakeclock.New(epoch())
	cfg := still(clk)
	cfg.Limits = Limits{ResetBurst: 5, ControlBurst: 5}
	for _, halfClose := range []bool{false, true} {
		client := raw(t, listen(t, serverOf(t, cfg)))
		for range 20 {
			id := client.open(false, "/test.Inline/Bidi")
			client.must(client.fr.WriteData(id, halfClose, framed("")))
			data := fmt.Sprint("data ", id)
			wantIn(t, client.until(data), data)
			clk.Advance(time.Microsecond)
			client.must(client.fr.WriteRSTStream(id, http2.ErrCodeCancel))
		}
	}
}

// TestPingsBetweenChunks checks that chunks that got their window together may be sent one by one. grpc-go
// sends a ping after each chunk.
func TestPingsBetweenChunks(t *testing.T) {
	const calls, size = 6, 100
	s, sources := serverOf(t, still(fakeclock.New(epoch()))), make(chan *io.PipeWriter)
	s.HandleUnary("/test.Inline/From", func(c *Call) {
		c.Go(func(context.Context) {
			r, w := io.Pipe()
			sources <- w
			_ = c.ReplyFrom(shortBytes, newTestSource(r), func() {}) // the client sees a failure
		})
	})
	client := raw(t, listen(t, s), http2.Setting{ID: http2.SettingInitialWindowSize, Val: prefixBytes + size})
	var reading []*io.PipeWriter
	for range calls {
		client.call("/test.Inline/From", "")
		w := <-sources
		defer w.Close()
		_, err := w.Write(make([]byte, 1))
		client.must(err)
		reading = append(reading, w)
	}
	for _, w := range reading {
		_, err := w.Write(make([]byte, size-1))
		client.must(err)
		wantIn(t, client.until("data"), "data")
		client.must(client.fr.WritePing(false, [8]byte{1}))
		wantIn(t, client.until("ping"), "ping ack=true")
	}
}

// TestBucketKeepsItsRate checks that fractions of a second are not lost when the bucket refills.
func TestBucketKeepsItsRate(t *testing.T) {
	b := bucket{burst: 30, perSecond: 10}
	for round := range 100 {
		for range 19 {
			if !b.take(instant(round) * instant(1900*time.Millisecond)) {
				t.Fatalf("round %d: take = false, want true within the bucket's rate", round)
			}
		}
	}
}
