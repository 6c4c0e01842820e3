package grpcserver

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/testing/fakeclock"
)

// pacedSource is a PacedSource that always has to wait for its turn.
type pacedSource struct {
	*testSource
	wait, done func()
}

func (p pacedSource) AwaitTurn(_ int, beforeWait func()) func() {
	beforeWait()
	p.wait()
	return p.done
}

func TestWindowAndTurnAreNotHeldWhileWaiting(t *testing.T) {
	waits, proceed, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
	resume := sync.OnceFunc(func() { close(proceed) })
	defer resume()
	want := pattern(2 * shortBytes)
	src := pacedSource{
		newTestSource(bytes.NewReader(want)),
		sync.OnceFunc(func() { close(waits); <-proceed }), sync.OnceFunc(func() { close(ended) }),
	}
	s := fromOn(t, still(fakeclock.New(epoch())), len(want), src)
	s.HandleUnary("/test.Inline/WholeWindow", func(c *Call) {
		c.Go(func(context.Context) {
			const size = 65535 - prefixBytes
			if err := c.ReplyFrom(size, newTestSource(bytes.NewReader(want[:size])), func() {}); err != nil {
				c.Fail(err)
			}
		})
	})
	c := raw(t, listen(t, s))
	id := c.call("/test.Inline/From", "")
	<-waits
	_, end := c.body(c.call("/test.Inline/WholeWindow", ""), 1)
	wantIn(t, end, "grpc-status=0")
	resume()
	<-ended // although the connection has no window
	c.must(c.fr.WriteWindowUpdate(0, 1<<20))
	data, end := c.body(id, 1<<18)
	wantIn(t, end, "grpc-status=0")
	if !bytes.Equal(data, framed(string(want))) {
		t.Fatalf("got %d bytes that differ from the expected message", len(data))
	}
	src.onlyOnce(t)
}

// TestWaitForTurnIsNoStall checks that only waiting for window counts against the client.
func TestWaitForTurnIsNoStall(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		want := pattern(2 * restBytes)
		clk := fakeclock.New(epoch())
		src := pacedSource{
			newTestSource(bytes.NewReader(want)),
			sync.OnceFunc(func() { clk.Advance(time.Duration(2 * stalledAfter)) }),
			func() {},
		}
		c := raw(t, listen(t, fromOn(t, still(clk), len(want), src)))
		id := c.call("/test.Inline/From", "")
		wantIn(t, c.until("data"), "data")
		for range 3 {
			synctest.Wait()
			clk.Advance(time.Duration(stalledAfter / 4))
		}
		synctest.Wait()
		c.must(c.fr.WriteWindowUpdate(0, 1<<30))
		c.must(c.fr.WriteWindowUpdate(id, 1<<30))
		_, end := c.body(id, 1)
		wantIn(t, end, "grpc-status=0")
	})
}
