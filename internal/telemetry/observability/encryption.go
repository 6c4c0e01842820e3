package observability

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Encryption is the state of encryption at rest for the metrics.
type Encryption struct {
	Enabled              bool
	PlaintextBytes       int64
	DataKeyAge, Rotation time.Duration // Rotation is 0 if data keys are not replaced
	SourceUp             bool
	SourceErrors         uint64
}

// CollectEncryption registers the metrics about encryption at rest, which call the state function on each
// scrape. The source argument is the kind of key source that provides the outer key. Members without encryption
// do not have these metrics. Call CollectEncryption only once.
func (m *Metrics) CollectEncryption(source string, state func() Encryption) {
	for _, g := range []struct {
		name, help string
		value      func(Encryption) float64
	}{
		{"enabled", "1 if new files are encrypted, else 0.", func(e Encryption) float64 { return flag(e.Enabled) }},
		{"plaintext_bytes", "Size of the files that hold keys or values in plaintext.",
			func(e Encryption) float64 { return float64(e.PlaintextBytes) }},
		{"data_key_age_seconds", "Age of the newest data key.",
			func(e Encryption) float64 { return e.DataKeyAge.Seconds() }},
		{"data_key_rotation_seconds", "Age at which the data key is rotated; 0 means never.",
			func(e Encryption) float64 { return e.Rotation.Seconds() }},
		{"key_source_up", "1 if the key source was available when it was last needed, else 0.",
			func(e Encryption) float64 { return flag(e.SourceUp) }},
	} {
		m.registry.MustRegister(
			prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "keelson_encryption_" + g.name, Help: g.help},
				func() float64 { return g.value(state()) }),
		)
	}
	m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name:        "keelson_encryption_key_source_errors_total",
		Help:        "Failed attempts to use the source of the outer key.",
		ConstLabels: prometheus.Labels{"source": source},
	}, func() float64 { return float64(state().SourceErrors) }))
}
