package load

import (
	"slices"
	"time"
)

// Quantile returns the q-quantile of d, for example with q = 0.99, or 0 if d is empty. It sorts d in place.
func Quantile(d []time.Duration, q float64) time.Duration {
	if len(d) == 0 {
		return 0
	}
	slices.Sort(d)
	return d[min(int(float64(len(d))*q), len(d)-1)]
}

// Median returns the median of d, or 0 if d is empty. It sorts d in place.
func Median(d []time.Duration) time.Duration {
	if len(d) == 0 {
		return 0
	}
	slices.Sort(d)
	return (d[(len(d)-1)/2] + d[len(d)/2]) / 2
}

// Ms returns a duration in milliseconds.
func Ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// Us returns a duration in microseconds.
func Us(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

// MB returns a number of bytes in megabytes.
func MB(bytes int64) float64 { return float64(bytes) / 1e6 }
