package grpcserver

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/mem"
)

// TestTotalPartialBytes checks the server-wide limit on incomplete requests. Connections that hold few
// bytes can continue even after other connections have reached the limit.
func TestTotalPartialBytes(t *testing.T) {
	s := serverOf(t, Config{Limits: Limits{TotalPartialBytes: 100_000}})
	l := listen(t, s)
	message := framed(strings.Repeat("x", 50_000))
	var hoarders []*rawClient
	for range 5 { // 20,000 bytes each, which reaches the limit but does not exhaust the reserve
		c := raw(t, l)
		id := c.open(false, "/test.Inline/Unary")
		c.must(c.fr.WriteData(id, false, message[:10_000]))
		c.must(c.fr.WriteData(id, false, message[10_000:20_000]))
		c.must(c.fr.WritePing(false, [8]byte{1}))
		c.until("ping ack=true")
		hoarders = append(hoarders, c)
	}
	other := raw(t, l)
	other.call("/test.Inline/Unary", strings.Repeat("x", 10_000)) // fits into one frame
	other.until("headers 1 end=true")
	id := other.open(false, "/test.Inline/Unary")
	little := framed(strings.Repeat("x", 200))
	other.must(other.fr.WriteData(id, false, little[:100]))
	other.must(other.fr.WriteData(id, true, little[100:]))
	wantIn(t, other.until(fmt.Sprintf("headers %d end=true", id)), "grpc-status=0")
	id = other.open(false, "/test.Inline/Unary")
	other.must(other.fr.WriteData(id, false, message[:10_000]))
	wantIn(t, other.until(fmt.Sprintf("headers %d end=true", id)), "too many unfinished requests")

	c := hoarders[0]
	c.must(c.fr.WriteRSTStream(1, http2.ErrCodeCancel))
	c.must(c.fr.WritePing(false, [8]byte{2}))
	c.until("ping ack=true 02")
	id = other.open(false, "/test.Inline/Unary")
	other.must(other.fr.WriteData(id, false, message[:10_000]))
	other.must(other.fr.WriteData(id, false, message[10_000:15_000]))
	other.must(other.fr.WritePing(false, [8]byte{3}))
	if got := other.until("ping ack=true 03"); strings.Contains(got, "headers") {
		t.Fatalf("the request was rejected although the budget is free again: %s", got)
	}
}

// TestMessageWithoutEnd checks that a complete message counts toward the limit until END_STREAM arrives.
func TestMessageWithoutEnd(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{Limits: Limits{TotalPartialBytes: 50_000}})))
	message := framed(strings.Repeat("x", 10_000))
	for range 6 {
		client.must(client.fr.WriteData(client.open(false, "/test.Inline/Unary"), false, message))
	}
	wantIn(t, client.until("headers 11 end=true"), "too many unfinished requests")
}

// TestTotalQueuedBytes checks the limit on responses queued for clients that do not read. Calls from
// these clients wait, but other calls do not. Every call eventually gets its response.
func TestTotalQueuedBytes(t *testing.T) {
	const respBytes, calls = 100_000, 30
	s := serverOf(t, Config{Limits: Limits{TotalQueuedBytes: 5 * respBytes}})
	var started atomic.Int64
	s.HandleUnary("/test.Inline/Large", func(c *Call) {
		started.Add(1)
		c.ReplyBuffer(mem.SliceBuffer(make([]byte, respBytes)))
	})
	l := listen(t, s)
	var hoarders []*rawClient
	for range 3 {
		c := raw(t, l, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0})
		for range calls {
			c.call("/test.Inline/Large", "")
		}
		c.must(c.fr.WritePing(false, [8]byte{7}))
		c.until("ping ack=true 07")
		hoarders = append(hoarders, c)
	}
	if n := started.Load(); n > 10 {
		t.Fatalf("%d calls were started although nothing is read", n)
	}
	other := raw(t, l, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20})
	other.must(other.fr.WriteWindowUpdate(0, 1<<30))
	for range 10 {
		id := other.call("/test.Inline/Large", "")
		other.until(fmt.Sprintf("headers %d end=true", id))
	}
	cs := open(t, dial(t, l), testContext(t), "/test.Echo/Server") // the method sends three messages
	if err := cs.SendMsg(value(strings.Repeat("y", 50_000))); err != nil {
		t.Fatal(err)
	}
	if err := cs.CloseSend(); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := cs.RecvMsg(new(bytesValue)); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range hoarders {
		c.must(c.fr.WriteWindowUpdate(0, 1<<30))
		c.must(c.fr.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 20}))
		for ended := 0; ended < calls; {
			for line := range strings.SplitSeq(c.until("headers"), "\n") {
				if strings.HasPrefix(line, "headers") && strings.Contains(line, "end=true") {
					ended++
				}
			}
		}
	}
	if n := s.budget.queued.Load(); n != 0 {
		t.Errorf("%d bytes are counted, but nothing is queued", n)
	}
}
