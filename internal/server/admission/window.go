package admission

import "time"

// Costs are estimates of the time on a processor, from bench/NOTES.md. Mostly their ratios
// matter, because the window follows the measured latency.
const (
	writeCost     = 12 * time.Microsecond // without applying
	writeByteCost = 2 * time.Nanosecond
	readCost      = 10 * time.Microsecond
	readKeyCost   = 100 * time.Nanosecond
	readByteCost  = time.Nanosecond
)

const (
	// minWindow is 128 small puts or 1 MiB. maxWindow is what package grpcserver lets in, 64 MiB.
	minWindow = 2 * time.Millisecond
	maxWindow = 64 * minWindow
	// slowdown is the latency that the window aims at, as a multiple of the base. It is above 2,
	// because a write under load waits for the sync before its own.
	slowdown = 3
	// probeRounds is after how many rounds the base is measured again. That takes three short ones.
	probeRounds = 128
)

// window finds how much cost may be in flight: enough to keep disk and network busy, and so little
// that the backlog is in the queue. It changes once in a round, which ends when a write is applied
// that started in it.
//
// The base is the latency with at most minWindow in flight. Under a lasting backlog the window
// shrinks to that at intervals, because disk and network may have become faster or slower.
type window struct {
	size time.Duration
	base time.Duration
	age  int // of base, in rounds

	began        time.Time     // the round
	sum          time.Duration // of the latencies in it
	writes       int
	peak, before time.Duration // the most that a write found in flight, in this round and the last
}

func (w *window) started(inFlight time.Duration) { w.peak = max(w.peak, inFlight) }

// applied takes the latency of a write. inUse is false while the size limits nothing.
func (w *window) applied(started, now time.Time, inUse bool) {
	w.sum += now.Sub(started)
	w.writes++
	if started.Before(w.began) {
		return
	}
	latency, peak := max(w.sum/time.Duration(w.writes), 1), max(w.peak, w.before)
	wasFull := w.before >= w.size/2 // when these writes started
	w.began, w.sum, w.writes, w.peak, w.before = now, 0, 0, 0, w.peak
	switch {
	case peak < minWindow:
		w.base, w.age = (w.base+latency)/2, 0
		w.size = max(slowdown*w.base, 2*peak)
	case w.age >= probeRounds:
		w.size = minWindow
	case inUse:
		w.age++
		// Half of the step, because the latency shows a change one round late.
		factor := min((1+float64(slowdown*w.base)/float64(latency))/2, 2)
		if factor < 1 || wasFull {
			w.size = time.Duration(float64(w.size) * factor)
		}
	}
	w.size = min(max(w.size, minWindow), maxWindow)
}
