package grpcserver

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"keelson/internal/base/clock"
)

// TestShutdownWaitsForProgress gives a large response the window for one more piece every 0.9 s.
func TestShutdownWaitsForProgress(t *testing.T) {
	const piece = 100
	for _, c := range []struct {
		name   string
		pieces int // that the client asks for after the first
		total  time.Duration
		want   time.Duration
	}{
		{"no progress", 0, 7 * time.Second, time.Second},
		{"progress until the client stalls", 2, 7 * time.Second, 3 * time.Second},
		{"progress until the limit", 2, 2 * time.Second, 2 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				s := serverOf(t, Config{Clock: clock.Real{}})
				s.HandleUnary("/test.Inline/From", func(c *Call) {
					c.Go(func(context.Context) {
						source := newTestSource(strings.NewReader(strings.Repeat("x", shortBytes)))
						_ = c.ReplyFrom(shortBytes, source, func() {}) // it fails when the server stops
					})
				})
				client := raw(t, listen(t, s), http2.Setting{ID: http2.SettingInitialWindowSize, Val: piece})
				id := client.call("/test.Inline/From", "")
				client.until(fmt.Sprint("data ", id))
				start := time.Now()
				took := make(chan time.Duration, 1)
				go func() {
					s.Shutdown(time.Second, c.total)
					took <- time.Since(start)
				}()
				for range c.pieces {
					<-time.After(900 * time.Millisecond)
					client.must(client.fr.WriteWindowUpdate(id, piece))
				}
				if got := <-took; got != c.want {
					t.Errorf("Shutdown took %v, want %v", got, c.want)
				}
			})
		})
	}
}
