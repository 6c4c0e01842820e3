package observability

import (
	"runtime/metrics"
	"time"

	"keelson/internal/telemetry/timeseries"
)

// Resources measures a process and its machine. A result is 0 if it is unavailable.
type Resources interface {
	// CPUTime returns the CPU time that the process has used since it started.
	CPUTime() time.Duration
	// MemoryBytes returns the physical memory that the process uses.
	MemoryBytes() int64
	// DiskSpace returns the free and total bytes of a directory's file system. It may block while the disk is stalled.
	DiskSpace(dir string) (free, total int64)
}

// OSResources implements Resources for the running process.
type OSResources struct{}

// MemoryBytes implements Resources. Where the resident set size is unavailable, it returns the memory that the Go
// runtime holds, which is nearly all of it.
func (OSResources) MemoryBytes() int64 {
	if resident := residentBytes(); resident > 0 {
		return resident
	}
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
}

// SyncCounts returns the histogram of the raft log's sync latency since startup.
func (m *Metrics) SyncCounts() timeseries.Counts { return m.latencies.syncs.Counts() }
