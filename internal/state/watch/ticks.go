package watch

import (
	"container/heap"
	"time"

	"keelson/internal/base/clock"
)

// This file implements periodic progress messages. A stream whose watchers want them ticks at each multiple
// of its interval, counted from when it was opened. One goroutine, the timekeeper, serves all streams.

// tickHeap is a heap of the streams that have ticks, ordered by the time of their next tick.
type tickHeap []*Stream

func (t tickHeap) Len() int           { return len(t) }
func (t tickHeap) Less(i, j int) bool { return t[i].tickAt.Before(t[j].tickAt) }
func (t tickHeap) Swap(i, j int) {
	t[i], t[j] = t[j], t[i]
	t[i].tickSlot, t[j].tickSlot = i+1, j+1
}

func (t *tickHeap) Push(s any) {
	*t = append(*t, s.(*Stream))
	s.(*Stream).tickSlot = len(*t)
}

func (t *tickHeap) Pop() any {
	last := len(*t) - 1
	s := (*t)[last]
	(*t)[last] = nil
	*t = (*t)[:last]
	s.tickSlot = 0
	return s
}

// startTicksLocked starts the ticks of s, unless they are already running. Ticks occur at multiples of the
// interval, counted from when the stream was opened.
func (h *Hub) startTicksLocked(s *Stream) {
	if s.tickSlot != 0 {
		return
	}
	now := h.cfg.Clock.Now()
	s.tickAt = now.Add(s.interval - now.Sub(s.born)%s.interval)
	heap.Push(&h.ticks, s)
	if h.ticks[0] == s {
		h.wakeTimekeeper()
	}
}

func (h *Hub) stopTicksLocked(s *Stream) {
	if s.tickSlot != 0 {
		heap.Remove(&h.ticks, s.tickSlot-1)
	}
}

// wakeTimekeeper makes the timekeeper look at the heap.
func (h *Hub) wakeTimekeeper() {
	select {
	case h.ticksChanged <- struct{}{}:
	default:
	}
}

// keepTime is the main loop of the timekeeper.
func (h *Hub) keepTime() {
	var timer clock.Timer
	var due <-chan time.Time
	for {
		wait := h.tickDue()
		wait = sooner(wait, h.billStreams())
		wait = sooner(wait, h.retryStreams())
		if wait > 0 {
			if timer == nil {
				timer = h.cfg.Clock.NewTimer(wait)
				due = timer.C()
				defer timer.Stop()
			} else {
				timer.Reset(wait)
			}
		}
		select {
		case <-due:
		case <-h.ticksChanged:
		case <-h.done:
			return
		}
	}
}

// sooner returns the shorter of two waits, where 0 means forever.
func sooner(a, b time.Duration) time.Duration {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// tickDue handles all ticks that are due. It returns the time until the next tick, or 0 if there is none.
func (h *Hub) tickDue() (wait time.Duration) {
	now := h.cfg.Clock.Now()
	for {
		h.mu.Lock()
		if len(h.ticks) == 0 || h.closed {
			h.mu.Unlock()
			return 0
		}
		s := h.ticks[0]
		wait = s.tickAt.Sub(now)
		if wait > 0 {
			h.mu.Unlock()
			return wait
		}
		h.progressTickLocked(s, now)
		h.unlock()
	}
}

// progressTickLocked queues a progress message for each watcher that wants periodic progress and has received
// no events since the last tick.
func (h *Hub) progressTickLocked(s *Stream, now time.Time) {
	s.tickAt = now.Add(s.interval)
	heap.Fix(&h.ticks, s.tickSlot-1)
	h.skipLocked()
	s.mu.Lock()
	defer s.mu.Unlock()
	kept := s.notifiers[:0]
	for _, w := range s.notifiers {
		if w.state == canceled {
			continue
		}
		kept = append(kept, w)
		quiet := !w.sentSinceTick
		w.sentSinceTick = false
		if quiet && w.state == synced && w.progressAt <= h.matched && !w.progressQueued {
			w.progressQueued = true
			s.pushControlLocked(w, Response{WatchID: w.id, HeaderRevision: h.matched})
		}
	}
	clear(s.notifiers[len(kept):])
	s.notifiers = kept
	if len(kept) == 0 {
		s.notifiers = nil
		h.stopTicksLocked(s)
	}
}
