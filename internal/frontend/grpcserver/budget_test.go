package grpcserver

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
)

// budgetOf returns a running budget. Its clock is virtual inside a synctest bubble.
func budgetOf(t testing.TB, total int) *memory.Budget {
	b := memory.New(memory.Config{Total: int64(total), Clock: clock.Real{}})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { b.Run(ctx) })
	t.Cleanup(func() {
		// Calls that were canceled keep their account open until they respond.
		ticker := time.NewTicker(time.Millisecond)
		defer ticker.Stop()
		for start := time.Now(); len(b.Stats().ByClient) > 0 && time.Since(start) < patience/4; {
			<-ticker.C
		}
		cancel()
		running.Wait()
		if left := b.Stats().ByClient; len(left) > 0 {
			t.Errorf("accounts at the end of the test = %v, want none", left)
		}
	})
	return b
}

// occupy has another client take a percentage of the budget, until the test ends or closes the account.
func occupy(t testing.TB, b *memory.Budget, percent int) *memory.Account {
	const withReserve = 17 // sixteenths of its charges that an account takes from the budget
	a := b.Open("another client", 0, nil)
	a.Add(memory.Watches, int(b.Total())/100*percent/withReserve*16)
	t.Cleanup(a.Close)
	return a
}

// charged returns how many bytes the server's budget holds for a purpose.
func charged(s *Server, p memory.Purpose) int { return int(s.cfg.Memory.Stats().ByPurpose[p]) }

// connRecorder is an Observer that remembers the connections of a server.
type connRecorder struct {
	Observer
	srv   *Server
	conns map[*conn]bool // guarded by srv.mu
}

func (r *connRecorder) ConnOpened() {
	r.srv.mu.Lock()
	for c := r.srv.mu.conns; c != nil && !r.conns[c]; c = c.nextConn {
		r.conns[c] = true
	}
	r.srv.mu.Unlock()
	r.Observer.ConnOpened()
}

// checkReleased checks that a connection which has ended holds only its fixed cost. An account keeps counting after
// it is closed, so this finds charges that would have stayed for the life of a connection. It waits for handlers
// and compressors that are still ending.
func checkReleased(t testing.TB, c *conn) {
	t.Helper()
	const want = "bytes=0 streams=0 pending=0 unread=0 waiting=0 queued=0 granted=0 ready=false"
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for start := time.Now(); ; <-ticker.C {
		c.mu.Lock()
		o, calls := &c.mu.out, c.mu.calls
		extra := int(c.memory.Held()) - c.fixedCost() - c.reader.charged - o.charged - c.mu.streams.grown*slotBytes
		if calls.inflight > 0 && extra >= calls.inflight*callBytes { // the test has not responded to all calls
			extra = 0
		}
		got := fmt.Sprintf("bytes=%d streams=%d pending=%d unread=%d waiting=%d queued=%d granted=%d ready=%v",
			extra, len(c.mu.streams.open), calls.pending, calls.unread, c.mu.throttle.waiting,
			o.send.queued, o.chunks.granted, o.hasReady())
		c.mu.Unlock()
		if got == want {
			return
		}
		if time.Since(start) > patience/4 {
			t.Errorf("a connection that has ended holds %q, want %q", got, want)
			return
		}
	}
}
