package app

import (
	"context"
	"slices"
	"sync"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/telemetry/timeseries"
)

const (
	// syncWindow is the period over which the sync latency is reported.
	syncWindow = time.Minute
	// diskSpaceWait is how long a caller waits for the free disk space before it uses the previous value.
	diskSpaceWait = 100 * time.Millisecond
)

// resourceMeter measures what the member uses of its machine. It is safe for concurrent use.
type resourceMeter struct {
	out         *Outside
	dir         string
	cores       int
	memoryLimit int64
	disk        refresher[diskSpace]

	mu       sync.Mutex
	readings []resourceReading // oldest first; they cover syncWindow
}

type diskSpace struct{ free, total int64 }

// resourceReading holds totals since startup.
type resourceReading struct {
	at    time.Time
	cpu   time.Duration
	syncs timeseries.Counts
}

func (r *resourceMeter) read(now time.Time) resourceReading {
	reading := resourceReading{at: now, syncs: r.out.Metrics.SyncCounts()}
	if r.out.Resources != nil {
		reading.cpu = r.out.Resources.CPUTime()
	}
	return reading
}

// poll keeps a reading every timeseries.Step. It does not rely on the series, which can be turned off.
func (r *resourceMeter) poll() {
	now := r.out.Clock.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := len(r.readings); n > 0 && now.Sub(r.readings[n-1].at) < timeseries.Step {
		return
	}
	r.readings = slices.DeleteFunc(r.readings, func(old resourceReading) bool { return now.Sub(old.at) >= syncWindow })
	r.readings = append(r.readings, r.read(now))
}

// diskSpace returns the space on the data directory's file system, or the last known values if the disk is stalled.
func (r *resourceMeter) diskSpace(ctx context.Context) diskSpace {
	if r.out.Resources == nil {
		return diskSpace{}
	}
	// The goroutine is not awaited, because the system call cannot be canceled and uses none of the member's files.
	done := r.disk.refresh(func(f func()) { go f() }, func() diskSpace {
		free, total := r.out.Resources.DiskSpace(r.dir)
		return diskSpace{free, total}
	})
	waitUpTo(ctx, r.out.Clock, diskSpaceWait, done)
	return r.disk.last()
}

// report returns the current figures. It waits for at most diskSpaceWait.
func (r *resourceMeter) report(ctx context.Context) *keelsonv1.Resources {
	disk := r.diskSpace(ctx)
	out := &keelsonv1.Resources{
		CpuLimit: float64(r.cores), MemoryLimitBytes: r.memoryLimit, DiskFreeBytes: disk.free, DiskBytes: disk.total,
	}
	if r.out.Resources != nil {
		out.MemoryBytes = r.out.Resources.MemoryBytes()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.read(r.out.Clock.Now())
	// The newest reading may be too recent for a meaningful rate.
	before := &r.readings[max(len(r.readings)-2, 0)]
	if elapsed := now.at.Sub(before.at); elapsed > 0 {
		out.CpuCores = float64(now.cpu-before.cpu) / float64(elapsed)
	}
	out.SyncP99Us = now.syncs.P99Since(&r.readings[0].syncs).Microseconds()
	return out
}

// refresher holds a value that may take long to compute, and runs one computation at a time. The zero value is ready.
type refresher[T any] struct {
	mu      sync.Mutex
	value   T
	running chan struct{} // nil unless a computation is in progress
}

// refresh starts a computation with the given spawn function, unless one is in progress. The returned channel is
// closed when the computation has finished.
func (r *refresher[T]) refresh(spawn func(func()), compute func() T) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running != nil {
		return r.running
	}
	r.running = make(chan struct{})
	spawn(func() {
		value := compute()
		r.mu.Lock()
		defer r.mu.Unlock()
		close(r.running)
		r.value, r.running = value, nil
	})
	return r.running
}

// last returns the result of the last computation, or the zero value.
func (r *refresher[T]) last() T {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.value
}

// waitUpTo returns when done is closed, the limit has passed or ctx has ended. The done channel may be nil.
func waitUpTo(ctx context.Context, c clock.Clock, limit time.Duration, done <-chan struct{}) {
	t := c.NewTimer(limit)
	defer t.Stop()
	select {
	case <-done:
	case <-t.C():
	case <-ctx.Done():
	}
}
