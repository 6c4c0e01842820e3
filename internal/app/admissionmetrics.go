package app

import (
	"github.com/prometheus/client_golang/prometheus"

	"keelson/internal/server/admission"
)

// admissionCollector returns the metrics of the request queues and limits.
func admissionCollector(c *admission.Controller) prometheus.Collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	waits := desc("keelson_admission_wait_seconds", "Time spent in the queue by requests that had to wait.", "lane")
	queued := desc("keelson_admission_queued", "Number of requests waiting in the queue.", "lane")
	rejected := desc(
		"keelson_admission_refused_total",
		"Total number of requests rejected because of a backlog or a limit.",
		"lane",
		"reason",
	)
	invalid := desc("keelson_admission_limits_invalid", "1 if the limits file is unreadable or invalid, 0 otherwise.")
	return prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		totals, isInvalid := c.Totals()
		for l, t := range totals {
			lane := admission.Lane(l).String()
			buckets, below := map[float64]uint64{}, uint64(0)
			for i, n := range t.Waits.Buckets[:len(t.Waits.Buckets)-1] {
				below += uint64(n)
				buckets[admission.Bound(i).Seconds()] = below
			}
			out <- prometheus.MustNewConstHistogram(waits, uint64(t.Waits.Count), t.Waits.Sum.Seconds(), buckets, lane)
			out <- prometheus.MustNewConstMetric(queued, prometheus.GaugeValue, float64(t.Queued), lane)
			for reason, n := range t.Rejected {
				label := admission.Reason(reason).String()
				out <- prometheus.MustNewConstMetric(rejected, prometheus.CounterValue, float64(n), lane, label)
			}
		}
		value := 0.0
		if isInvalid {
			value = 1
		}
		out <- prometheus.MustNewConstMetric(invalid, prometheus.GaugeValue, value)
	})
}
