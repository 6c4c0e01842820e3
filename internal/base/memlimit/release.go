package memlimit

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"keelson/internal/base/clock"
)

const (
	// A process is quiet if it allocates less than quietBytes in a quietPeriod. That leaves enough for health checks
	// and scrapes of the metrics, or for about a hundred small requests per second.
	quietPeriod = 15 * time.Second
	quietBytes  = 4 << 20
	// Memory is released only if it has grown by minGrowth, and by 1/growthShare, since the last release. That is half
	// of the growth that starts an ordinary collection, so a large heap is not scanned for a small gain.
	minGrowth   = 8 << 20
	growthShare = 4
)

// ReleaseWhenQuiet returns unused memory to the operating system until stop is closed: at once, because recovery
// leaves much garbage, and then once after each load. Before each release after a load, it calls shrink, which should
// empty the caches that only a busy process needs. Code that runs inside another program must not call it.
//
// Left alone, the runtime would keep the garbage of the load for two minutes, and its buffer pools for four. A release
// takes two collections, which run concurrently with requests like any other. A process that is never quiet is left
// alone, because it would soon need the memory again.
func ReleaseWhenQuiet(stop <-chan struct{}, c clock.Clock, shrink func()) {
	debug.FreeOSMemory()
	policy := releasePolicy{last: readUsage()}
	policy.floor = policy.last.retained
	t := c.NewTicker(quietPeriod)
	defer t.Stop()
	for {
		select {
		case <-t.C():
		case <-stop:
			return
		}
		if !policy.observe(readUsage()) {
			continue
		}
		shrink()
		runtime.GC() // A sync.Pool keeps its contents for one more collection.
		debug.FreeOSMemory()
		policy.floor = readUsage().retained
	}
}

// usage describes the memory of the process, in bytes.
type usage struct {
	allocated int64 // total since the process started
	retained  int64 // held by the runtime and not returned to the operating system, without the ballast
}

func readUsage() usage {
	samples := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	value := func(i int) int64 { return int64(samples[i].Value.Uint64()) }
	return usage{allocated: value(0), retained: value(1) - value(2) - int64(len(ballast))}
}

// releasePolicy decides when to release memory.
type releasePolicy struct {
	last  usage // at the end of the previous period
	busy  bool  // whether the previous period was not quiet
	floor int64 // the least that was retained since the last release
}

// observe is called at the end of each quietPeriod, and reports whether to release memory now.
func (p *releasePolicy) observe(now usage) bool {
	wasBusy := p.busy
	p.busy = now.allocated-p.last.allocated >= quietBytes
	p.last = now
	p.floor = min(p.floor, now.retained)
	return wasBusy && !p.busy && now.retained-p.floor >= max(minGrowth, p.floor/growthShare)
}
