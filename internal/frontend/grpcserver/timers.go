package grpcserver

import (
	"container/heap"
	"sync"
	"time"

	"keelson/internal/base/clock"
)

// instant is the time since the Server was made, from a monotonic clock.
type instant time.Duration

// timers calls the tick function for each connection that has requested a tick, for example for a deadline or a
// ping. One goroutine and one runtime timer serve all connections of a Server.
type timers struct {
	clock clock.Clock
	tick  func(c *conn, now instant) // conn.tick
	start time.Time
	wake  chan struct{} // signals that an earlier tick was requested
	stop  chan struct{}
	ended sync.WaitGroup

	mu struct {
		sync.Mutex
		heap    timerHeap
		next    instant // time of the next tick, or 0 if there is none
		running bool
	}
}

func newTimers(c clock.Clock, tick func(*conn, instant)) *timers {
	return &timers{clock: c, tick: tick, start: c.Now(), wake: make(chan struct{}, 1), stop: make(chan struct{})}
}

// now returns the time since start. It is never 0, so 0 can mean "none".
func (k *timers) now() instant { return instant(k.clock.Now().Sub(k.start)) + 1 }

// granularity is the timer resolution. One tick may serve several timers.
const granularity = instant(5 * time.Millisecond)

// arm requests a tick for c. If an earlier tick is already requested, that one is kept.
func (k *timers) arm(c *conn, at instant) {
	at = (at + granularity - 1) / granularity * granularity
	k.mu.Lock()
	defer k.mu.Unlock()
	switch {
	case c.timer.index < 0:
		c.timer.at = at
		heap.Push(&k.mu.heap, c)
	case at < c.timer.at:
		c.timer.at = at
		heap.Fix(&k.mu.heap, c.timer.index)
	default:
		return
	}
	if !k.mu.running {
		k.mu.running = true
		k.ended.Go(k.run)
	}
	if k.mu.next == 0 || at < k.mu.next {
		select {
		case k.wake <- struct{}{}:
		default:
		}
	}
}

// remove cancels the tick of c.
func (k *timers) remove(c *conn) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c.timer.index >= 0 {
		heap.Remove(&k.mu.heap, c.timer.index)
	}
}

// run is the timer goroutine. It exits when the close method is called.
func (k *timers) run() {
	timer := k.clock.NewTimer(time.Hour)
	defer timer.Stop()
	var due []*conn
	for {
		now := k.now()
		k.mu.Lock()
		due = due[:0]
		for len(k.mu.heap) > 0 && k.mu.heap[0].timer.at <= now {
			due = append(due, heap.Pop(&k.mu.heap).(*conn))
		}
		k.mu.next = 0
		if len(k.mu.heap) > 0 {
			k.mu.next = k.mu.heap[0].timer.at
		}
		next := k.mu.next
		k.mu.Unlock()
		if len(due) > 0 {
			for _, c := range due {
				k.tick(c, now)
			}
			clear(due)
			continue
		}
		wait := time.Hour
		if next != 0 {
			wait = time.Duration(next - now)
		}
		timer.Reset(wait)
		select {
		case <-timer.C():
		case <-k.wake:
		case <-k.stop:
			return
		}
	}
}

// close ends the goroutine and waits for it.
func (k *timers) close() {
	close(k.stop)
	k.ended.Wait()
}

// connTimer is the entry of a connection in timers. It is guarded by timers.mu.
type connTimer struct {
	index int // position in the heap, or -1 if not in the heap
	at    instant
}

// timerHeap orders connections by their next tick.
type timerHeap []*conn

func (h timerHeap) Len() int { return len(h) }

func (h timerHeap) Less(i, j int) bool { return h[i].timer.at < h[j].timer.at }

func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].timer.index, h[j].timer.index = i, j
}

func (h *timerHeap) Push(x any) {
	c := x.(*conn)
	c.timer.index = len(*h)
	*h = append(*h, c)
}

func (h *timerHeap) Pop() any {
	old := *h
	c := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	c.timer.index = -1
	return c
}

// armLocked requests a tick.
func (c *conn) armLocked(at instant) {
	if k := &c.mu.keepalive; k.armed == 0 || at < k.armed {
		k.armed = at
		c.srv.time.arm(c, at)
	}
}

// streamTimer tracks a stream's deadline, and how long the stream may wait for window. It
// is guarded by conn.mu.
type streamTimer struct {
	at          instant // the earlier of deadline and stallAt
	deadline    instant // 0 if there is no deadline
	stallAt     instant // when the stream will have waited too long for window, or 0 if unset
	index       int32   // position in conn.mu.timers, counted from 1, or 0 if not in the heap
	stallResets bool    // the stream is reset at stallAt
	stalled     bool    // stallAt has passed
}

// setTimerLocked updates the timer of a stream after a change of deadline or stallAt.
func (s *stream) setTimerLocked() {
	c := s.conn
	c.mu.timers.remove(s)
	s.timer.at = s.timer.deadline
	if s.timer.stallAt != 0 && (s.timer.at == 0 || s.timer.stallAt < s.timer.at) {
		s.timer.at = s.timer.stallAt
	}
	if s.timer.at == 0 || s.state.closed {
		return
	}
	c.mu.timers.add(s)
	if c.mu.timers.top() == s {
		c.armLocked(s.timer.at)
	}
}
