package obs

import "github.com/prometheus/client_golang/prometheus"

// Scrub has the totals of the search for damage on disk.
type Scrub struct {
	Bytes  int64            // read
	Damage map[string]int64 // findings by kind of file
	// Repaired and Failed are repairs by kind of file.
	Repaired, Failed map[string]int64
	Different        int // members that have other data now
}

// CollectScrub registers the metrics of the search for damage, with the values of state at each
// scrape. Call it once.
func (m *Metrics) CollectScrub(kinds []string, state func() Scrub) {
	m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "keelson_scrub_bytes_total", Help: "Bytes read to find damage on disk.",
	}, func() float64 { return float64(state().Bytes) }))
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "keelson_digest_mismatch", Help: "Members whose data differs from that of this one.",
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
