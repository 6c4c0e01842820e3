package observability

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Backups holds the values of the metrics about automatic backups.
type Backups struct {
	BaseAt, LogAt, VerifiedAt time.Time        // zero means never
	Revision                  int64            // the latest revision that can be restored
	Failures                  map[string]int64 // by step
	BaseTook, LogTook         time.Duration    // durations of the latest backups
	Bytes                     int64            // stored since startup
	PinnedBytes               int64
	Gaps                      int
	Problems                  int // files that are missing, damaged or foreign
	LaterGenerations          int // generations that were added to the repository after the cluster's own
}

// CollectBackups registers the metrics about automatic backups. Only the member that takes the backups
// reports values; on the other members, the read function returns false. Call CollectBackups only once.
func (m *Metrics) CollectBackups(read func() (Backups, bool)) {
	m.registry.MustRegister(&backupCollector{
		read: read,
		success: backupDesc(
			"last_success_timestamp_seconds",
			"Unix time up to which the full state (base) or the changes (log) are backed up.",
			"kind",
		),
		verified: backupDesc("verified_timestamp_seconds",
			"Unix time of the newest base backup for which all members had the same data."),
		revision: backupDesc("revision", "The last revision that can be restored."),
		failures: backupDesc("failures_total", "Failed requests to the repository, by step.", "step"),
		took:     backupDesc("duration_seconds", "How long the last backup took.", "kind"),
		bytes:    backupDesc("bytes_total", "Bytes stored in the repository."),
		pinned:   backupDesc("pinned_bytes", "Disk space held by compacted history that is not backed up yet."),
		gaps:     backupDesc("gaps", "Number of periods that cannot be restored."),
		damaged:  backupDesc("damaged_files", "Number of backup files that are missing, damaged or foreign."),
		later:    backupDesc("later_generations", "Number of generations that were added after the cluster's own."),
	})
}

func backupDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("keelson_backup_"+name, help, labels, nil)
}

type backupCollector struct {
	read func() (Backups, bool)

	success, verified, revision, failures, took, bytes, pinned, gaps, damaged, later *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c *backupCollector) Describe(to chan<- *prometheus.Desc) {
	descs := []*prometheus.Desc{
		c.success, c.verified, c.revision, c.failures, c.took, c.bytes, c.pinned, c.gaps, c.damaged, c.later,
	}
	for _, d := range descs {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *backupCollector) Collect(to chan<- prometheus.Metric) {
	b, ok := c.read()
	if !ok {
		return
	}
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	at := func(d *prometheus.Desc, t time.Time, labels ...string) {
		if !t.IsZero() {
			gauge(d, float64(t.UnixMilli())/1000, labels...)
		}
	}
	at(c.success, b.BaseAt, "base")
	at(c.success, b.LogAt, "log")
	at(c.verified, b.VerifiedAt)
	gauge(c.revision, float64(b.Revision))
	gauge(c.took, b.BaseTook.Seconds(), "base")
	gauge(c.took, b.LogTook.Seconds(), "log")
	gauge(c.pinned, float64(b.PinnedBytes))
	gauge(c.gaps, float64(b.Gaps))
	gauge(c.damaged, float64(b.Problems))
	gauge(c.later, float64(b.LaterGenerations))
	to <- prometheus.MustNewConstMetric(c.bytes, prometheus.CounterValue, float64(b.Bytes))
	for step, n := range b.Failures {
		to <- prometheus.MustNewConstMetric(c.failures, prometheus.CounterValue, float64(n), step)
	}
}
