package observability

import (
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/safetext"
)

// metricsTask names a scrape in the log line about a panic.
const metricsTask = "metrics"

// guardedRegistry guards every collector that is registered with it. The registry calls collectors
// on its own goroutines, where an HTTP handler's panic recovery does not apply.
type guardedRegistry struct {
	*prometheus.Registry
	guard *lifecycle.Guard
}

// MustRegister registers collectors. It panics if a name is registered twice.
func (r guardedRegistry) MustRegister(collectors ...prometheus.Collector) {
	for _, c := range collectors {
		r.Registry.MustRegister(guardedCollector{c, r.guard})
	}
}

type guardedCollector struct {
	collector prometheus.Collector
	guard     *lifecycle.Guard
}

// Describe implements prometheus.Collector. It needs the guard because a prometheus.CollectorFunc describes
// itself by collecting its metrics.
func (c guardedCollector) Describe(to chan<- *prometheus.Desc) {
	c.guard.Run(metricsTask, func() { c.collector.Describe(to) })
}

// Collect implements prometheus.Collector.
func (c guardedCollector) Collect(to chan<- prometheus.Metric) {
	// A GaugeFunc or CounterFunc is its own metric, and only calls its function when it is written.
	if m, ok := c.collector.(prometheus.Metric); ok {
		to <- guardedMetric{m, c.guard}
		return
	}
	c.guard.Run(metricsTask, func() { c.collector.Collect(to) })
}

type guardedMetric struct {
	prometheus.Metric
	guard *lifecycle.Guard
}

// Write implements prometheus.Metric.
func (m guardedMetric) Write(to *dto.Metric) error {
	return m.guard.Do(metricsTask, func() error { return m.Metric.Write(to) })
}

// maxLabelValues is how many different values a boundedLabel has, not counting otherLabel.
const maxLabelValues = 64

// otherLabel stands for all values that have no series of their own.
const otherLabel = "other"

// boundedLabel limits the values of a label whose text we do not choose ourselves.
type boundedLabel struct {
	mu     sync.Mutex
	values map[string]string
}

// value returns the escaped text. It returns otherLabel if the text is longer than maxBytes or if
// there are too many different values.
func (l *boundedLabel) value(text string, maxBytes int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if value, ok := l.values[text]; ok {
		return value
	}
	if len(text) > maxBytes || len(l.values) == maxLabelValues {
		return otherLabel
	}
	if l.values == nil {
		l.values = map[string]string{}
	}
	text = strings.Clone(text) // it may be part of a longer string
	l.values[text] = safetext.Escape(text)
	return l.values[text]
}
