package timeseries

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// buckets is the number of buckets, which is enough for durations of up to two minutes. There are four buckets
// for each power of two of microseconds.
const buckets = 104

// Latency is a histogram of durations. It exists because etcd's histograms start at one millisecond, and
// most requests are faster than that. It is safe for concurrent use, and the zero value is empty.
type Latency struct{ counts [buckets]atomic.Uint32 }

// Observe counts a duration.
func (l *Latency) Observe(d time.Duration) {
	us := uint64(max(d.Microseconds(), 0))
	shift := max(bits.Len64(us)-3, 0)
	l.counts[min(4*shift+int(us>>shift), buckets-1)].Add(1)
}

// lowerBound returns the shortest duration of a bucket, in microseconds.
func lowerBound(bucket int) float64 {
	shift := max(bucket/4-1, 0)
	return float64((bucket - 4*shift) << shift)
}

// Counts are the buckets of a Latency at one moment. They may wrap around.
type Counts [buckets]uint32

// Counts returns the buckets.
func (l *Latency) Counts() (c Counts) {
	for i := range c {
		c[i] = l.counts[i].Load()
	}
	return c
}

// quantile returns the quantile q, in seconds, of the durations that were counted since the given earlier
// counts. It returns NaN if there are no such durations.
func (c *Counts) quantile(before *Counts, q float64) float64 {
	total := 0.0
	for i := range c {
		total += float64(c[i] - before[i])
	}
	rank := q * total
	for i := range c {
		n := float64(c[i] - before[i])
		if n > 0 && rank <= n {
			return (lowerBound(i) + (lowerBound(i+1)-lowerBound(i))*rank/n) / 1e6
		}
		rank -= n
	}
	return math.NaN()
}

// P99Since returns the 99th percentile of the durations that were counted since the given earlier counts, or 0 if
// there are none.
func (c *Counts) P99Since(before *Counts) time.Duration {
	seconds := c.quantile(before, .99)
	if math.IsNaN(seconds) {
		return 0
	}
	return time.Duration(seconds * float64(time.Second))
}
