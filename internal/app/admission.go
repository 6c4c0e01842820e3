package app

import (
	"context"
	"math"
	"path"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
	"keelson/internal/server"
	"keelson/internal/server/admission"
)

const (
	maxLimitsBytes = 1 << 20
	// sizeShare limits the time spent measuring key ranges that have a size limit to 1/sizeShare of one CPU.
	sizeShare = 50
)

// runAdmission polls the limits file and memory usage until ctx is done. The limits are already in effect when
// it returns.
func (m *Member) runAdmission(ctx context.Context) {
	m.out.Metrics.Register(admissionCollector(m.Server.Queues))
	if m.out.MemoryLimit > 0 {
		m.eachSecond(ctx, func() { m.Server.Queues.SetMemory(float64(m.out.LiveHeap()) / float64(m.out.MemoryLimit)) })
	}
	if m.cfg.Admission.LimitsFile == "" {
		return
	}
	seen := m.readLimits("")
	m.eachSecond(ctx, func() { seen = m.readLimits(seen) })
	var due time.Time
	m.eachSecond(ctx, func() {
		if start := m.out.Clock.Now(); !start.Before(due) {
			m.Server.Limits.CountSizes(ctx)
			due = start.Add(m.out.Clock.Now().Sub(start) * sizeShare)
		}
	})
}

// responseBudget returns the value for server.Config.ResponseBudget.
func (m *Member) responseBudget() int64 {
	if !m.cfg.Admission.Fair {
		return server.DefaultResponseBudget
	}
	return min(m.out.MemoryLimit/4, server.DefaultResponseBudget)
}

// pendingBytes returns the value for replica.Config.MaxPendingBytes. Every connection may have one large write in
// flight regardless of other connections, so the limit has to allow for hundreds of such writes if memory permits.
func (m *Member) pendingBytes() int {
	const minBytes, maxBytes = 128 << 20, 1 << 30
	if m.out.MemoryLimit == 0 {
		return maxBytes
	}
	return int(min(max(m.out.MemoryLimit/4, minBytes), maxBytes))
}

func (m *Member) eachSecond(ctx context.Context, f func()) {
	t := m.out.Clock.NewTicker(time.Second)
	m.background.Go(func() {
		defer t.Stop()
		for {
			select {
			case <-t.C():
				m.out.Metrics.Guard.Run("admission", f)
			case <-ctx.Done():
				return
			}
		}
	})
}

// readLimits loads the limits file if it has changed. The before argument is the result of the previous call.
func (m *Member) readLimits(before string) (seen string) {
	file := m.cfg.Admission.LimitsFile
	data, err := vfs.ReadFile(m.out.FS, file, maxLimitsBytes)
	seen = "content " + string(data)
	if err != nil {
		seen = "error " + err.Error()
	}
	if seen == before {
		return seen
	}
	var rules []*admission.Rule
	if err == nil {
		rules, err = admission.ParseLimits(data)
	}
	if err != nil {
		m.out.Logger.Error(
			"ignoring the limits file and keeping the current limits; fix the file, no restart is needed",
			zap.String("path", file),
			zap.Error(err),
		)
	} else {
		m.out.Logger.Info("read the limits file", zap.String("path", file), zap.Int("rules", len(rules)))
	}
	m.Server.Queues.SetRules(rules, err)
	return seen
}

// memoryLimit returns the lowest of GOMEMLIMIT and the limits of the process's cgroup and its
// parents, in bytes. It returns 0 if there is no limit.
func memoryLimit(readFile func(string) ([]byte, error)) int64 {
	if readFile == nil { // embedded in another program, whose heap size says nothing about the member
		return 0
	}
	const root = "/sys/fs/cgroup"
	files := []string{root + "/memory.max", root + "/memory/memory.limit_in_bytes"} // v2 and v1, in a container
	groups, _ := readFile("/proc/self/cgroup")                                      // only Linux has it
	for line := range strings.Lines(string(groups)) {
		if dir, ok := strings.CutPrefix(strings.TrimSpace(line), "0::"); ok {
			for ; len(dir) > 1; dir = path.Dir(dir) {
				files = append(files, path.Join(root, dir, "memory.max"))
			}
		}
	}
	limit := debug.SetMemoryLimit(-1)
	for _, name := range files {
		text, _ := readFile(name)
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil {
			limit = min(limit, n)
		}
	}
	if limit > math.MaxInt64/2 { // Go and cgroup v1 use a huge value to mean "no limit"
		return 0
	}
	return limit
}

// LimitHeap makes the garbage collector keep the process below nine tenths of the memory limit of its
// cgroup, if there is one. Otherwise the kernel could kill a member whose heap is one third garbage.
func LimitHeap(readFile func(string) ([]byte, error)) {
	if limit := memoryLimit(readFile); limit > 0 {
		debug.SetMemoryLimit(limit / 10 * 9)
	}
}

// liveHeap returns the bytes that the last garbage collection found in use.
func liveHeap() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
