package catchup

import (
	"math"
	"sync"
	"time"
)

// Sending a state slows the writes of this member down. It takes processor time, network and,
// where members share a device, every sync of the receiver. How much that is cannot be known
// beforehand. So the pace follows the latency of writes, window by window. A window is bad when
// more than one in twenty of its writes was slow. Slow is half as much again as the slowest
// twentieth took while nothing was sent.
//
//	not sending  the latencies are the baseline, in which the past fades; so is the share of
//	             windows that are bad all the same
//	sending      a bad window halves the pace, another one raises it. The raise is such that
//	             a pace is kept at which hardly more windows are bad than in the baseline,
//	             and never more than badMost
//
// Writes may be slow for another reason. So the pace never falls below a floor, and the
// latencies at the floor slowly become the new baseline.
const (
	paceFloor   = 16 << 20 // bytes per second
	paceStart   = 32 << 20
	paceCeiling = 256 << 20

	// A window is long enough for some writes, and short enough that a pace which is too
	// high does not last.
	windowLeast  = 100 * time.Millisecond
	windowMost   = time.Second
	windowWrites = 20 // end a window that has lasted windowLeast
	windowIdle   = 5  // fewer writes say nothing, and are not worth a lower pace

	slowShare  = 1.0 / 20
	slowFactor = 1.5
	slowLeast  = 2 * time.Millisecond // less is never slow
	badMore    = 0.02                 // of the windows may be bad, more than in the baseline
	badMost    = 0.06

	// Each window lets the past fade: half of it in two seconds of many writes, so that a
	// load that has just ended is no baseline.
	baselineFades = 0.04
	baselineLeast = 5 // windows, before there is something to compare with
	// A window while sending at the floor counts as so much of one without sending. It takes
	// three seconds until the slowest twentieth of the baseline are such writes.
	floorWeight = 0.05
)

// latencyBuckets are four to a factor of two, from a microsecond to a minute.
const latencyBuckets = 104

func bucketOf(took time.Duration) int {
	if took <= time.Microsecond {
		return 0
	}
	return min(int(4*math.Log2(float64(took)/float64(time.Microsecond))), latencyBuckets-1)
}

// pacer is the pace of all states that are being sent together.
type pacer struct {
	mu      sync.Mutex
	sending int
	rate    float64   // bytes per second, while sending
	free    time.Time // when the bytes reserved so far are sent, at the rate

	opened time.Time // the window
	n      int
	window [latencyBuckets]uint32

	// The baseline. Windows have the same weight, however many writes they had.
	baseline            [latencyBuckets]float64 // sum over the windows of the share of their writes
	windows, badWindows float64
}

// observe takes the latency of a write, as its client saw it.
func (p *pacer) observe(now time.Time, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeIfOver(now)
	p.window[bucketOf(took)]++
	p.n++
}

// begin counts one more state that is sent.
func (p *pacer) begin(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sending == 0 {
		p.close(now)
		p.rate, p.free = paceStart, now
	}
	p.sending++
}

func (p *pacer) end(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.sending == 1 {
		p.close(now)
	}
	p.sending--
}

// reserve returns how long to wait before the next n bytes are sent.
func (p *pacer) reserve(now time.Time, n int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeIfOver(now)
	if p.free.Before(now) {
		p.free = now // no burst after the receiver has paused
	}
	wait := p.free.Sub(now)
	p.free = p.free.Add(time.Duration(float64(n) / p.rate * float64(time.Second)))
	return wait
}

func (p *pacer) closeIfOver(now time.Time) {
	age := now.Sub(p.opened)
	if age >= windowMost || age >= windowLeast && p.n >= windowWrites {
		p.close(now)
	}
}

// close ends the window and opens the next one.
func (p *pacer) close(now time.Time) {
	bad := p.isBad()
	switch {
	case p.sending == 0:
		p.remember(bad, 1)
	case p.rate <= paceFloor:
		p.remember(bad, floorWeight)
		fallthrough
	default:
		p.adapt(bad)
	}
	p.opened, p.n, p.window = now, 0, [latencyBuckets]uint32{}
}

// isBad judges the window.
func (p *pacer) isBad() bool {
	slow := 0
	for _, n := range p.window[p.slowFrom():] {
		slow += int(n)
	}
	return slow > 1 && float64(slow) > slowShare*float64(p.n)
}

// slowFrom returns the first bucket that is slow.
func (p *pacer) slowFrom() int {
	if p.windows < baselineLeast {
		return latencyBuckets
	}
	b, above := latencyBuckets, 0.0
	for b > 0 && above+p.baseline[b-1] <= slowShare*p.windows {
		b--
		above += p.baseline[b]
	}
	b += int(math.Ceil(4 * math.Log2(slowFactor)))
	return min(max(b, bucketOf(slowLeast)), latencyBuckets)
}

// adapt changes the rate after a window.
func (p *pacer) adapt(bad bool) {
	switch {
	case bad:
		p.rate /= 2
	case p.n < windowIdle:
		p.rate *= 1.5
	default:
		// With a share b of bad windows, raising by 2^(b/(1-b)) and halving are in balance.
		b := min(badMore+p.badWindows/max(p.windows, 1), badMost)
		p.rate *= math.Exp2(b / (1 - b))
	}
	p.rate = min(max(p.rate, paceFloor), paceCeiling)
}

// remember adds the window to the baseline.
func (p *pacer) remember(bad bool, weight float64) {
	if p.n < windowIdle {
		return
	}
	stays := 1 - baselineFades*weight
	p.windows = p.windows*stays + weight
	p.badWindows *= stays
	if bad {
		p.badWindows += weight
	}
	for i, n := range p.window {
		p.baseline[i] = p.baseline[i]*stays + weight*float64(n)/float64(p.n)
	}
}
