package admission

import "time"

// Costs are estimates of CPU time, taken from bench/NOTES.md. It is mostly their ratios that matter, because
// the window adapts to the measured latency.
const (
	writeCost     = 12 * time.Microsecond // excluding the time to apply the write
	writeByteCost = 2 * time.Nanosecond
	readCost      = 10 * time.Microsecond
	readKeyCost   = 100 * time.Nanosecond
	readByteCost  = time.Nanosecond
)

const (
	// minWindow is 128 small puts or 1 MiB. maxWindow is what package grpcserver lets in, 64 MiB.
	minWindow = 2 * time.Millisecond
	maxWindow = 64 * minWindow
	// slowdown is the target latency as a multiple of the base latency. It is above 2 because a write under load
	// also waits for the sync that precedes its own.
	slowdown = 3
	// probeRounds is the number of rounds between measurements of the base latency. A measurement takes three
	// short rounds.
	probeRounds = 128
)

// window determines how much cost may be in flight: enough to keep the disk and the network busy, but little
// enough that the backlog stays in the fair queue. The size changes once per round. A round ends when a write
// that started during it is applied.
//
// The base latency is the latency with at most minWindow in flight. Under a sustained backlog the window
// periodically shrinks to minWindow to measure it again, because the disk or the network may have become
// faster or slower.
type window struct {
	size time.Duration
	base time.Duration
	age  int // number of rounds since the base latency was measured

	began        time.Time     // when the round began
	sum          time.Duration // total latency of the round's writes
	writes       int
	peak, before time.Duration // peak cost in flight in this round and the previous one
}

func (w *window) started(inFlight time.Duration) { w.peak = max(w.peak, inFlight) }

// applied records the latency of a write. inUse is false while the window size is not being enforced.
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
		// Take only half of the step, because the latency reflects a change one round late.
		factor := min((1+float64(slowdown*w.base)/float64(latency))/2, 2)
		if factor < 1 || wasFull {
			w.size = time.Duration(float64(w.size) * factor)
		}
	}
	w.size = min(max(w.size, minWindow), maxWindow)
}
