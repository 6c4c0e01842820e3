package catchup

import (
	"math"
	"sync"
	"time"
)

// Sending a snapshot slows down this member's writes. It uses CPU time and network bandwidth, and if members
// share a device, the receiver's syncs compete with ours. The effect cannot be predicted, so the rate adapts
// to the write latency, one window at a time. A window is bad if more than one in twenty of its writes was
// slow. A write is slow if it took 1.5 times the 95th percentile latency measured while nothing was being
// sent.
//
//	not sending  The latencies form the baseline, which decays over time. The baseline also
//	             tracks the share of windows that are bad even without a transfer.
//	sending      A bad window halves the rate, and any other window raises it. The increase is
//	             chosen so that the rate settles where the share of bad windows is only slightly
//	             above the baseline, and never above maxBadShare.
//
// Writes may be slow for other reasons, so the rate never falls below a floor, and the latencies at the floor
// gradually become the new baseline.
const (
	paceFloor   = 16 << 20 // bytes per second
	paceStart   = 32 << 20
	paceCeiling = 256 << 20

	// A window is long enough to contain several writes, and short enough that an excessive rate is corrected quickly.
	minWindow    = 100 * time.Millisecond
	maxWindow    = time.Second
	windowWrites = 20 // this many writes end a window once it has lasted minWindow
	windowIdle   = 5  // fewer writes are no evidence, and do not justify a lower rate

	slowShare     = 1.0 / 20
	slowFactor    = 1.5
	minSlow       = 2 * time.Millisecond // a faster write never counts as slow
	extraBadShare = 0.02                 // share of windows that may be bad in addition to the baseline's
	maxBadShare   = 0.06

	// The baseline decays with each window, with a half-life of two seconds under heavy writes, so that a load
	// that has just ended does not serve as the baseline.
	baselineFades      = 0.04
	minBaselineWindows = 5 // windows needed before the baseline is usable
	// floorWeight is the weight of a window at the floor rate relative to a window without a transfer. At this
	// weight, such writes make up the slowest 5% of the baseline after three seconds.
	floorWeight = 0.05
)

// latencyBuckets covers a microsecond to a minute with four buckets per doubling.
const latencyBuckets = 104

func bucketOf(took time.Duration) int {
	if took <= time.Microsecond {
		return 0
	}
	return min(int(4*math.Log2(float64(took)/float64(time.Microsecond))), latencyBuckets-1)
}

// pacer controls the combined rate of all snapshots that are being sent.
type pacer struct {
	mu      sync.Mutex
	sending int
	rate    float64   // bytes per second, while sending
	free    time.Time // when the bytes reserved so far will have been sent at this rate

	opened time.Time // when the current window began
	n      int
	window [latencyBuckets]uint32

	// The baseline. All windows have the same weight, regardless of how many writes they contained.
	baseline            [latencyBuckets]float64 // each bucket's share of a window's writes, summed over the windows
	windows, badWindows float64
}

// observe records the latency of a write, as its client saw it.
func (p *pacer) observe(now time.Time, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeIfOver(now)
	p.window[bucketOf(took)]++
	p.n++
}

// begin records the start of a transfer.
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
	if age >= maxWindow || age >= minWindow && p.n >= windowWrites {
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

// isBad reports whether too many writes in the current window were slow.
func (p *pacer) isBad() bool {
	slow := 0
	for _, n := range p.window[p.slowFrom():] {
		slow += int(n)
	}
	return slow > 1 && float64(slow) > slowShare*float64(p.n)
}

// slowFrom returns the first latency bucket that counts as slow.
func (p *pacer) slowFrom() int {
	if p.windows < minBaselineWindows {
		return latencyBuckets
	}
	b, above := latencyBuckets, 0.0
	for b > 0 && above+p.baseline[b-1] <= slowShare*p.windows {
		b--
		above += p.baseline[b]
	}
	b += int(math.Ceil(4 * math.Log2(slowFactor)))
	return min(max(b, bucketOf(minSlow)), latencyBuckets)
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
		b := min(extraBadShare+p.badWindows/max(p.windows, 1), maxBadShare)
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
