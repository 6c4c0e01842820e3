package grpcserver

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/net/http2"
)

// TestConnectionWindowIsExact checks that WINDOW_UPDATE returns exactly the window that was used. Returning one
// byte too few each time would stall a busy connection after a few hours.
func TestConnectionWindowIsExact(t *testing.T) {
	s := serverOf(t, Config{})
	s.HandleUnary("/test.Inline/Take", func(c *Call) { c.Reply(nil) })
	client := raw(t, listen(t, s))
	const calls, size = 1000, 10_007
	for range calls {
		client.call("/test.Inline/Take", strings.Repeat("x", size))
	}
	client.must(client.fr.WritePing(false, [8]byte{1}))
	window, refills := initialWindow-calls*(prefixBytes+size), 0
	for line := range strings.SplitSeq(client.until("ping ack=true"), "\n") {
		var more int
		if n, _ := fmt.Sscanf(line, "window 0 %d", &more); n == 1 {
			window += more
			refills++
		}
	}
	s.mu.Lock()
	c := s.mu.conns
	s.mu.Unlock()
	if c.reader.window != window || refills < 5 {
		t.Errorf("after %d refills the client may send %d bytes, the server counts %d", refills, window, c.reader.window)
	}
}

// TestAbandonedMessagesFreeCapacity checks that resetting the stream of a long message admits a deferred
// long message.
func TestAbandonedMessagesFreeCapacity(t *testing.T) {
	const size = 100_000
	budget := budgetOf(t, 32<<20)
	occupy(t, budget, 86) // only the overdraft is left
	client := raw(t, listen(t, serverOf(t, Config{Memory: budget})))
	message := framed(strings.Repeat("x", size))
	begin := func() uint32 {
		id := client.open(false, "/test.Inline/Unary")
		client.must(client.fr.WriteData(id, false, message[:1000]))
		return id
	}
	for range 20 {
		id := begin()
		client.until(fmt.Sprintf("window %d", id))
		waits := begin()
		client.must(client.fr.WriteRSTStream(id, http2.ErrCodeCancel))
		client.until(fmt.Sprintf("window %d", waits))
		client.must(client.fr.WriteRSTStream(waits, http2.ErrCodeCancel))
	}
	id := begin()
	client.until(fmt.Sprintf("window %d", id))
	for rest := message[1000:]; len(rest) > 0; {
		n := min(len(rest), maxFrameBytes)
		client.must(client.fr.WriteData(id, n == len(rest), rest[:n]))
		rest = rest[n:]
	}
	wantIn(t, client.until(fmt.Sprintf("data %d", id)), "bytes")
}
