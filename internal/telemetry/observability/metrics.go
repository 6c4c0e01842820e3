package observability

import (
	"net/http"
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/safetext"
)

// MetricsOptions is the configuration of the metrics.
type MetricsOptions struct {
	ServerVersion string // "3.7.1"
	// KeelsonVersion and GitSHA identify the running binary.
	KeelsonVersion, GitSHA string
	// Extensive adds the duration of each RPC, measured with Clock.
	Extensive bool
	Clock     clock.Clock
	Features  []Feature
	// Logger gets the panics that Metrics.Guard recovers. If it is nil, panics are not recovered.
	Logger *zap.Logger
	// HideKeys is copied to lifecycle.Guard.HideKeys.
	HideKeys bool
}

// Feature is a feature gate for etcd_server_feature_enabled.
type Feature struct {
	Name, Stage string
	Enabled     bool
}

// Metrics holds all of a member's metrics, grouped by the part of the server that sets them. They may be set
// from any goroutine.
type Metrics struct {
	Server  ServerMetrics
	MVCC    MVCCMetrics
	Disk    DiskMetrics
	Snap    SnapMetrics
	Network NetworkMetrics
	Lease   LeaseMetrics
	Watch   WatchMetrics
	Process ProcessMetrics
	Proxy   ProxyMetrics
	GRPC    *GRPC
	// Guard recovers the panics of the member's observers and counts them. It may be nil.
	Guard *lifecycle.Guard

	registry       guardedRegistry
	logger         *zap.Logger // may be nil
	latencies      latencies
	promoteReasons boundedLabel
}

// NewMetrics registers all metric families in the given registry, which must be empty.
func NewMetrics(registry *prometheus.Registry, o MetricsOptions) *Metrics {
	f := families{registry}
	guarded := guardedRegistry{registry, newGuard(f, o)}
	guarded.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	m := &Metrics{
		Guard:    guarded.guard,
		registry: guarded,
		logger:   o.Logger,
		Server:   newServerMetrics(f),
		MVCC:     newMVCCMetrics(f),
		Disk:     newDiskMetrics(f),
		Snap:     newSnapMetrics(f),
		Network:  newNetworkMetrics(f),
		Lease:    newLeaseMetrics(f),
		Watch:    newWatchMetrics(f),
		Process:  newProcessMetrics(f),
		Proxy:    newProxyMetrics(f),
	}
	m.GRPC = newGRPC(f, &m.Network, &m.Server, &m.Watch, o.Clock, o.Extensive)
	registerUnused(f)
	m.Server.version.WithLabelValues(o.ServerVersion).Set(1)
	m.Server.goVersion.WithLabelValues(runtime.Version()).Set(1)
	f.gauges("keelson_build_info", "Always 1; the labels give Keelson's version and commit.", "version", "git_sha").
		WithLabelValues(o.KeelsonVersion, o.GitSHA).Set(1)
	for _, g := range o.Features {
		m.Server.feature.WithLabelValues(g.Name, g.Stage).Set(flag(g.Enabled))
	}
	return m
}

// newGuard returns a guard that counts panics in a metric, or nil if there is no logger.
func newGuard(f families, o MetricsOptions) *lifecycle.Guard {
	if o.Logger == nil {
		return nil
	}
	// The counter has no label, so that it exists from the start and an alert sees the first panic.
	panics := f.counter("keelson_recovered_panics_total",
		"Panics in code that only observes the member. Each is a bug; the log has the stack.")
	return &lifecycle.Guard{Logger: o.Logger, Count: panics.Inc, HideKeys: o.HideKeys}
}

// Handler returns the handler for /metrics, which serves the text format or protobuf. If onScrape is not
// nil, it is called before each response, possibly concurrently, to update gauges. Call Handler once.
func (m *Metrics) Handler(onScrape func()) http.Handler {
	// One broken metric must not hide all the others.
	opts := promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}
	if m.logger != nil {
		opts.ErrorLog = zap.NewStdLog(m.logger)
	}
	handler := promhttp.InstrumentMetricHandler(m.registry, promhttp.HandlerFor(m.registry, opts))
	if onScrape == nil {
		return handler
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.Guard.Run(metricsTask, onScrape)
		handler.ServeHTTP(w, r)
	})
}

// CountDroppedLines registers a counter of dropped log lines, whose value comes from the given function. Call
// it only once.
func (m *Metrics) CountDroppedLines(count func() uint64) {
	m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "keelson_log_dropped_lines_total", Help: "Log lines dropped because an output was too slow or failed.",
	}, func() float64 { return float64(count()) }))
}

// SetMember sets the member's ID. Call it once.
func (m *Metrics) SetMember(id base.MemberID) {
	m.Server.id.WithLabelValues(id.String()).Set(1)
}

// SetClusterVersion sets the cluster version, given as "major.minor". The old version's series is set to 0.
func (m *Metrics) SetClusterVersion(old, current string) {
	if old != "" && old != current {
		m.Server.clusterVersion.WithLabelValues(safetext.Escape(old)).Set(0)
	}
	m.Server.clusterVersion.WithLabelValues(safetext.Escape(current)).Set(1)
}

// flag returns 1 for true and 0 for false.
func flag(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

// SetFlag sets a gauge to 1 or 0.
func SetFlag(g prometheus.Gauge, on bool) { g.Set(flag(on)) }

// families registers metrics. It panics if a name is registered twice.
type families struct{ registry *prometheus.Registry }

func (f families) counter(name, help string) prometheus.Counter {
	c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	f.registry.MustRegister(c)
	return c
}

func (f families) gauge(name, help string) prometheus.Gauge {
	g := prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: help})
	f.registry.MustRegister(g)
	return g
}

func (f families) histogram(name, help string, buckets []float64) prometheus.Histogram {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
	f.registry.MustRegister(h)
	return h
}

func (f families) counters(name, help string, labels ...string) *prometheus.CounterVec {
	c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	f.registry.MustRegister(c)
	return c
}

func (f families) gauges(name, help string, labels ...string) *prometheus.GaugeVec {
	g := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	f.registry.MustRegister(g)
	return g
}

func (f families) histograms(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	h := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, labels)
	f.registry.MustRegister(h)
	return h
}

// exp returns n exponential buckets that begin at the given start value and grow by the given factor.
func exp(start, factor float64, n int) []float64 {
	return prometheus.ExponentialBuckets(start, factor, n)
}

// Register adds a collector whose data comes from a package that observability may not import. It panics if one
// of the collector's metrics is already registered.
func (m *Metrics) Register(c prometheus.Collector) { m.registry.MustRegister(c) }
