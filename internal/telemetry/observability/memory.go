package observability

import (
	"github.com/prometheus/client_golang/prometheus"

	"keelson/internal/base/memory"
)

// MemoryCollector returns the metrics of a memory limit in bytes and of the clients' budget. The stateBytes function
// estimates the memory of the member's state.
func MemoryCollector(limitBytes int64, b *memory.Budget, stateBytes func() int64) prometheus.Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	limit := desc("keelson_memory_limit_bytes", "Memory limit of this process.")
	state := desc("keelson_memory_state_bytes", "Estimated memory of the index, leases, users, roles and tokens.")
	budget := desc("keelson_memory_budget_bytes", "Memory that all clients together may hold.")
	held := desc("keelson_memory_held_bytes", "Memory that clients hold.", "purpose")
	waiting := desc("keelson_memory_waiting_requests", "Number of requests waiting for memory.")
	waits := desc("keelson_memory_waits_total", "Total number of times that a request had to wait for memory.")
	resets := desc("keelson_memory_resets_total",
		"Total number of times that the stalled streams of a connection were reset to free memory.")
	evictions := desc("keelson_memory_evictions_total", "Total number of connections closed to free memory.")
	return prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		gauge := func(d *prometheus.Desc, value int64, labels ...string) {
			out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
		}
		counter := func(d *prometheus.Desc, value int64) {
			out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value))
		}
		s := b.Stats()
		gauge(limit, limitBytes)
		gauge(state, stateBytes())
		gauge(budget, s.Total)
		for purpose, bytes := range s.ByPurpose {
			gauge(held, bytes, memory.Purpose(purpose).String())
		}
		gauge(held, s.Spare, "spare")
		gauge(waiting, int64(s.Waiting))
		counter(waits, s.Waits)
		counter(resets, s.Resets)
		counter(evictions, s.Evictions)
	})
}
