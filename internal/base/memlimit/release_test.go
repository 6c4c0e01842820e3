package memlimit

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"keelson/internal/base/clock"
)

func TestReleasePolicy(t *testing.T) {
	// A period holds the MiB that were allocated in it, and the MiB that were retained at its end.
	type period struct{ allocated, retained int64 }
	for _, c := range []struct {
		name    string
		floor   int64
		periods []period
		want    []int // the periods that end with a release
	}{
		{"once after a load", 15, []period{{200, 45}, {200, 45}, {1, 45}, {1, 45}}, []int{2}},
		{"after each load", 15, []period{{200, 45}, {0, 45}, {200, 45}, {0, 45}}, []int{1, 3}},
		{"never quiet", 15, []period{{200, 45}, {5, 45}, {5, 45}}, nil},
		{"never busy", 15, []period{{3, 18}, {3, 21}, {3, 24}, {3, 27}}, nil},
		{"little to gain", 15, []period{{6, 21}, {0, 21}}, nil},
		{"little to gain from a large heap", 800, []period{{150, 950}, {0, 950}}, nil},
		{"much to gain from a large heap", 800, []period{{900, 1200}, {0, 1200}}, []int{1}},
		{"a heap that has shrunk", 800, []period{{0, 15}, {200, 45}, {0, 45}}, []int{2}},
	} {
		p := releasePolicy{floor: c.floor << 20}
		var now usage
		var got []int
		for i, period := range c.periods {
			now = usage{allocated: now.allocated + period.allocated<<20, retained: period.retained << 20}
			if p.observe(now) {
				got = append(got, i)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: released after periods %v, want %v", c.name, got, c.want)
		}
	}
}

// TestReleaseWhenQuiet checks that the memory of a cache and of a pool goes back to the operating system.
func TestReleaseWhenQuiet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 32 << 20
		var cache atomic.Pointer[[size]byte]
		var pool sync.Pool
		stop, shrunk := make(chan struct{}), make(chan struct{})
		defer close(stop)
		go ReleaseWhenQuiet(stop, clock.Real{}, func() {
			cache.Store(nil)
			close(shrunk)
		})
		synctest.Wait()
		before := readUsage().retained
		cache.Store(new([size]byte))
		pool.Put(new([size]byte))
		select {
		case <-shrunk:
		case <-clock.Real{}.NewTimer(3 * quietPeriod).C():
			t.Fatal("the caches were not shrunk after a load and a quiet period")
		}
		synctest.Wait()
		if grown := readUsage().retained - before; grown > size/2 {
			t.Errorf("the process retains %d MiB more than before the load, want about 0", grown>>20)
		}
		runtime.KeepAlive(&cache)
		runtime.KeepAlive(&pool)
	})
}
