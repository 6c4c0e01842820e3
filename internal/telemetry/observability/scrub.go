package observability

import "github.com/prometheus/client_golang/prometheus"

// Scrub holds the totals of the scrubber, which checks the files on disk for damage.
type Scrub struct {
	Bytes  int64            // bytes read
	Damage map[string]int64 // damaged files found, by kind of file
	// Repaired and Failed count repairs by kind of file.
	Repaired, Failed map[string]int64
	Different        int // members whose data currently differs
}

// CollectScrub registers the scrubber's metrics, which call the state function on each scrape. Call it only once.
func (m *Metrics) CollectScrub(kinds []string, state func() Scrub) {
	m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "keelson_scrub_bytes_total", Help: "Bytes read to find damage on disk.",
	}, func() float64 { return float64(state().Bytes) }))
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "keelson_digest_mismatch", Help: "Number of members whose data differs from this member's.",
	}, func() float64 { return float64(state().Different) }))
	for _, kind := range kinds {
		m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name:        "keelson_scrub_damage_total",
			Help:        "Damaged files found on disk, by kind.",
			ConstLabels: prometheus.Labels{"kind": kind},
		}, func() float64 { return float64(state().Damage[kind]) }))
		for result, count := range map[string]func(Scrub) map[string]int64{
			"success": func(s Scrub) map[string]int64 { return s.Repaired },
			"failure": func(s Scrub) map[string]int64 { return s.Failed },
		} {
			m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
				Name:        "keelson_repairs_total",
				Help:        "Repairs of damaged files, by kind and result.",
				ConstLabels: prometheus.Labels{"kind": kind, "result": result},
			}, func() float64 { return float64(count(state())[kind]) }))
		}
	}
}
