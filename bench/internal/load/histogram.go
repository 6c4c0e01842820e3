package load

import (
	"math/bits"
	"time"
)

// These constants define the buckets of a Histogram. Buckets are exact up to 2*fine nanoseconds. Above that,
// the constant "fine" is the number of buckets per doubling, so the relative error of a quantile is below
// 1/fine. The last bucket ends at 2^octaves ns, which is about 18 minutes.
const (
	fineBits = 7
	fine     = 1 << fineBits
	octaves  = 40
)

// Histogram counts durations. It is small, so every connection can have its own. The zero value
// is empty.
type Histogram struct {
	counts [(octaves - fineBits + 1) * fine]uint32
	n      int64
}

func bucketOf(d time.Duration) int {
	v := uint64(max(d, 0))
	v = min(v, 1<<octaves-1)
	if v < 2*fine {
		return int(v)
	}
	shift := bits.Len64(v) - 1 - fineBits
	return shift*fine + int(v>>shift)
}

// valueOf returns the middle of a bucket.
func valueOf(bucket int) time.Duration {
	if bucket < 2*fine {
		return time.Duration(bucket)
	}
	shift := bucket/fine - 1
	low := uint64(bucket-shift*fine) << shift
	return time.Duration(low + 1<<shift/2)
}

// Add counts one duration.
func (h *Histogram) Add(d time.Duration) {
	h.counts[bucketOf(d)]++
	h.n++
}

// Merge adds the durations of another histogram.
func (h *Histogram) Merge(o *Histogram) {
	for i, c := range o.counts {
		h.counts[i] += c
	}
	h.n += o.n
}

// N returns how many durations were counted.
func (h *Histogram) N() int64 { return h.n }

// Quantile returns the q-quantile, for example with q = 0.99. It returns 0 if the histogram is empty.
func (h *Histogram) Quantile(q float64) time.Duration {
	rank := min(int64(float64(h.n)*q), h.n-1)
	for i, c := range h.counts {
		rank -= int64(c)
		if rank < 0 && c > 0 {
			return valueOf(i)
		}
	}
	return 0
}
