package observability

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
)

const (
	// usageGroups is how many groups of keys have series of their own. The rest share otherLabel.
	usageGroups = 50
	// maxGroupBytes is the length at which the names of groups are truncated.
	maxGroupBytes = 80
)

// CollectUsage registers the metrics about the space that keys use. The read function returns the latest count,
// with the largest groups first, or nil if there is none yet. Call CollectUsage only once.
//
// Anyone can read the metrics without logging in, and group names are parts of keys. The metrics therefore
// report only the totals, unless byGroup is true, which adds the label "group".
func (m *Metrics) CollectUsage(read func() *keelsonv1.UsageResponse, byGroup bool) {
	var group []string
	if byGroup {
		group = []string{"group"}
	}
	m.registry.MustRegister(&usageCollector{
		read:    read,
		byGroup: byGroup,
		bytes: prometheus.NewDesc("keelson_keyspace_bytes",
			"Bytes that keys take in the files: newest versions (live) and all others (history).",
			append([]string{"state"}, group...), nil),
		keys: prometheus.NewDesc("keelson_keyspace_keys", "Keys at the last count.", group, nil),
	})
}

type usageCollector struct {
	read        func() *keelsonv1.UsageResponse
	byGroup     bool
	bytes, keys *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c *usageCollector) Describe(to chan<- *prometheus.Desc) {
	to <- c.bytes
	to <- c.keys
}

// Collect implements prometheus.Collector.
func (c *usageCollector) Collect(to chan<- prometheus.Metric) {
	usage := c.read()
	if usage == nil {
		return
	}
	rest := &keelsonv1.UsageGroup{
		Keys: usage.Total.Keys, LiveBytes: usage.Total.LiveBytes, HistoryBytes: usage.Total.HistoryBytes,
	}
	if !c.byGroup {
		c.send(to, rest)
		return
	}
	sent := map[string]bool{otherLabel: true}
	for _, g := range usage.Groups[:min(len(usage.Groups), usageGroups)] {
		name := safetext.Escape(g.Name)
		if len(name) > maxGroupBytes {
			name = strings.ToValidUTF8(name[:maxGroupBytes], "")
		}
		if sent[name] { // two names are equal after truncation
			continue
		}
		sent[name] = true
		c.send(to, g, name)
		rest.Keys -= g.Keys
		rest.LiveBytes -= g.LiveBytes
		rest.HistoryBytes -= g.HistoryBytes
	}
	c.send(to, rest, otherLabel)
}

// send sends the series for g. The last argument is the value of the "group" label, if that label is in use.
func (c *usageCollector) send(to chan<- prometheus.Metric, g *keelsonv1.UsageGroup, group ...string) {
	gauge := func(d *prometheus.Desc, value int64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), append(labels, group...)...)
	}
	gauge(c.bytes, g.LiveBytes, "live")
	gauge(c.bytes, g.HistoryBytes, "history")
	gauge(c.keys, g.Keys)
}
