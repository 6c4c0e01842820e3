package grpcserver

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"keelson/internal/testing/fakeclock"
)

// TestSettingsVisitNoStream checks that SETTINGS visits only blocked streams that it makes ready.
func TestSettingsVisitNoStream(t *testing.T) {
	s := serverOf(t, Config{})
	client := raw(t, listen(t, s))
	client.open(false, "/test.Inline/Bidi")
	ping := func(n byte) {
		t.Helper()
		client.must(client.fr.WritePing(false, [8]byte{n}))
		wantIn(t, client.until("ping ack=true"), fmt.Sprintf("ping ack=true %02x", n))
	}
	ping(1)
	s.mu.Lock()
	c := s.mu.conns
	s.mu.Unlock()
	c.mu.Lock()
	streams := c.mu.streams.open
	c.mu.streams.open = map[uint32]*stream{1: nil} // visiting this nil stream would panic
	c.mu.Unlock()
	for i := range 10 {
		client.must(client.fr.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(i)},
			http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(1000 * i)}))
	}
	ping(2)
	c.mu.Lock()
	c.mu.streams.open = streams
	c.mu.Unlock()
	client.must(client.fr.WriteData(1, true, framed("x")))
	client.until("headers 1 end=true")
}

// TestTooManySettings checks that a frame with too many settings is rejected.
func TestTooManySettings(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{})))
	client.must(client.fr.WriteSettings(make([]http2.Setting, maxSettings)...))
	client.must(client.fr.WriteSettings(make([]http2.Setting, maxSettings+1)...))
	wantIn(t, client.until("goaway"), "settings ack=true\ngoaway 0 ENHANCE_YOUR_CALM too many settings")
}

// TestInitialWindowChanges checks that SETTINGS changes the windows of open streams, even to below
// zero, and that WINDOW_UPDATE adds to those windows. Each stream sends as much as its window allows. All
// streams eventually complete.
func TestInitialWindowChanges(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{})), http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1000})
	const size = 5000
	for range 3 {
		client.call("/test.Inline/Unary", strings.Repeat("x", size))
	}
	got := map[uint32]int{}
	read := func(want ...int) { // the next read would find excess data
		t.Helper()
		for i, n := range want {
			for id := uint32(2*i + 1); got[id] != n; {
				line := client.until("data")
				var from uint32
				var end bool
				var more int
				if k, _ := fmt.Sscanf(
					line[strings.LastIndexByte(line, '\n')+1:],
					"data %d end=%t %d bytes",
					&from,
					&end,
					&more,
				); k < 3 ||
					got[id] > n {
					t.Fatalf("stream %d has sent %d bytes, want %d; last:\n%s", id, got[id], n, line)
				}
				got[from] += more
			}
		}
	}
	window := func(n uint32) {
		client.must(client.fr.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: n}))
	}
	read(1000, 1000, 1000)
	window(0) // each window is 1000 lower now
	client.must(client.fr.WriteWindowUpdate(3, 1500))
	client.must(client.fr.WriteWindowUpdate(5, 900))
	read(1000, 1500, 1000)
	window(200)
	read(1000, 1700, 1100)
	window(1200)
	read(1200, 2700, 2100)
	client.must(client.fr.WriteRSTStream(3, http2.ErrCodeCancel))
	window(1 << 20)
	read(size+prefixBytes, 2700, size+prefixBytes)
}

// TestDeadlinesVisitNoOther checks that handling an expired deadline does not visit streams that have no deadline.
func TestDeadlinesVisitNoOther(t *testing.T) {
	clk := fakeclock.New(time.Unix(100, 0))
	s := serverOf(t, Config{Clock: clk})
	client := raw(t, listen(t, s))
	client.open(false, "/test.Inline/Bidi")
	late := client.open(false, "/test.Inline/Bidi", "grpc-timeout", "3S")
	early := client.open(false, "/test.Inline/Bidi", "grpc-timeout", "1S")
	client.must(client.fr.WritePing(false, [8]byte{1}))
	client.until("ping ack=true")
	s.mu.Lock()
	c := s.mu.conns
	s.mu.Unlock()
	c.mu.Lock()
	others := c.mu.streams.open[1]
	c.mu.streams.open[1] = nil // visiting this nil stream would panic
	c.mu.Unlock()
	stop := make(chan struct{})
	var advancing sync.WaitGroup
	advancing.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				clk.Advance(100 * time.Millisecond)
				runtime.Gosched()
			}
		}
	})
	client.until(fmt.Sprintf("reset %d CANCEL", early))
	client.until(fmt.Sprintf("reset %d CANCEL", late))
	close(stop)
	advancing.Wait()
	c.mu.Lock()
	c.mu.streams.open[1] = others
	c.mu.Unlock()
}
