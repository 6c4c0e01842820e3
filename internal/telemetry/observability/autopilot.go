package observability

import "github.com/prometheus/client_golang/prometheus"

// Autopilot holds the values of autopilot's metrics.
type Autopilot struct {
	State            string
	Actions          map[string]int64
	FailureTolerance int
	MayBootstrap     bool
}

// CollectAutopilot exports autopilot's metrics, with a series for each of the given states and actions. The function
// is called for every scrape.
func (m *Metrics) CollectAutopilot(states, actions []string, current func() Autopilot) {
	gauge := func(name, help string, labels prometheus.Labels, value func(Autopilot) float64) {
		opts := prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: labels}
		m.registry.MustRegister(prometheus.NewGaugeFunc(opts, func() float64 { return value(current()) }))
	}
	oneIf := func(b bool) float64 {
		if b {
			return 1
		}
		return 0
	}
	for _, state := range states {
		gauge("keelson_autopilot_state", "1 for what this peer is doing, and 0 for the other states.",
			prometheus.Labels{"state": state}, func(a Autopilot) float64 { return oneIf(a.State == state) })
	}
	gauge("keelson_autopilot_failure_tolerance", "How many more voters the cluster can lose, according to its leader.",
		nil, func(a Autopilot) float64 { return float64(a.FailureTolerance) })
	gauge("keelson_autopilot_may_bootstrap", "1 while --bootstrap-until permits an empty cluster, 0 otherwise.",
		nil, func(a Autopilot) float64 { return oneIf(a.MayBootstrap) })
	for _, action := range actions {
		m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name:        "keelson_autopilot_actions_total",
			Help:        "Steps that autopilot has taken on this peer, by action.",
			ConstLabels: prometheus.Labels{"action": action},
		}, func() float64 { return float64(current().Actions[action]) }))
	}
}
