package console

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// maxMetricsBytes limits a response from /metrics. etcd's is below 1 MB, even with --metrics=extensive.
const maxMetricsBytes = 8 << 20

// selector selects the metrics of one family. If label is set, it must have one of the values.
type selector struct {
	family, label string
	values        []string
}

func calls(methods ...string) selector {
	return selector{"grpc_server_msg_received_total", "grpc_method", methods}
}

func failedCalls(code string) selector {
	return selector{"grpc_server_handled_total", "grpc_code", []string{code}}
}

// latencyOf returns the histograms for the latency of some methods. The first requires --metrics=extensive, and
// the second etcd 3.7.
func latencyOf(methods ...string) []selector {
	return []selector{
		{"grpc_server_handling_seconds", "grpc_method", methods},
		{"etcd_server_request_duration_seconds", "type", methods},
	}
}

// These tables map the series of SeriesResponse to etcd's metrics.
var (
	etcdRates = map[string]selector{
		"gets":               calls("Range", "RangeStream"),
		"puts":               calls("Put"),
		"txns":               calls("Txn"),
		"deletes":            calls("DeleteRange"),
		"leases":             calls("LeaseGrant", "LeaseRevoke", "LeaseKeepAlive"),
		"failed_unavailable": failedCalls("Unavailable"),
		"failed_deadline":    failedCalls("DeadlineExceeded"),
		"failed_exhausted":   failedCalls("ResourceExhausted"),
		"sent_bytes":         {family: "etcd_network_client_grpc_sent_bytes_total"},
		"received_bytes":     {family: "etcd_network_client_grpc_received_bytes_total"},
		"cpu_cores":          {family: "process_cpu_seconds_total"},
	}
	etcdGauges = map[string]selector{
		"disk_bytes":    {family: "etcd_mvcc_db_total_size_in_bytes"},
		"in_use_bytes":  {family: "etcd_mvcc_db_total_size_in_use_in_bytes"},
		"keys":          {family: "etcd_debugging_mvcc_keys_total"},
		"watchers":      {family: "etcd_debugging_mvcc_watcher_total"},
		"slow_watchers": {family: "etcd_debugging_mvcc_slow_watcher_total"},
		"memory_bytes":  {family: "process_resident_memory_bytes"},
	}
	// Each of these yields a _p50 and a _p99 series, from the first histogram that the member has.
	etcdLatencies = map[string][]selector{
		"read":  latencyOf("Range"),
		"write": latencyOf("Put", "Txn", "DeleteRange"),
		"sync":  {{family: "etcd_disk_wal_fsync_duration_seconds"}},
	}
)

// etcdMetrics is one response from an etcd member's /metrics.
type etcdMetrics struct {
	at       time.Time
	families map[string]*dto.MetricFamily
}

func parseEtcdMetrics(r io.Reader, at time.Time) (etcdMetrics, error) {
	limited := &io.LimitedReader{R: r, N: maxMetricsBytes + 1}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(limited)
	if limited.N == 0 {
		err = fmt.Errorf("the response exceeds %d MiB", maxMetricsBytes>>20)
	}
	return etcdMetrics{at, families}, err
}

// selected returns the metrics that s selects. It omits gRPC streams unless it counts their messages, because a
// stream that ends with an error is usually just a watcher that went away.
func (m etcdMetrics) selected(s selector) (all []*dto.Metric) {
	for _, metric := range m.families[s.family].GetMetric() {
		matches, stream := s.label == "", false
		for _, l := range metric.Label {
			matches = matches || l.GetName() == s.label && slices.Contains(s.values, l.GetValue())
			stream = stream || l.GetName() == "grpc_type" && l.GetValue() != "unary"
		}
		if matches && (!stream || s.label != "grpc_code") {
			all = append(all, metric)
		}
	}
	return all
}

// sum returns the total of the selected counters or gauges, or NaN if the member lacks the family.
func (m etcdMetrics) sum(s selector) (total float64) {
	if m.families[s.family] == nil {
		return math.NaN()
	}
	for _, metric := range m.selected(s) {
		total += metric.GetCounter().GetValue() + metric.GetGauge().GetValue()
	}
	return total
}

// buckets returns the cumulative counts of the selected histograms, by upper bound.
func (m etcdMetrics) buckets(s selector) map[float64]float64 {
	counts := map[float64]float64{}
	for _, metric := range m.selected(s) {
		for _, b := range metric.GetHistogram().GetBucket() {
			counts[b.GetUpperBound()] += float64(b.GetCumulativeCount()) + b.GetCumulativeCountFloat()
		}
	}
	return counts
}

// valuesSince returns the value of each series. Rates and latencies cover the time since an earlier response. They
// are omitted if there is none, or if the member has restarted, which resets its counters.
func (m etcdMetrics) valuesSince(old etcdMetrics) map[string]float64 {
	all := map[string]float64{}
	for name, s := range etcdGauges {
		all[name] = m.sum(s)
	}
	started := selector{family: "process_start_time_seconds"}
	if old.families == nil || m.sum(started) > old.sum(started) {
		return all
	}
	for name, s := range etcdRates {
		all[name] = (m.sum(s) - old.sum(s)) / m.at.Sub(old.at).Seconds()
	}
	for name, choices := range etcdLatencies {
		i := slices.IndexFunc(choices, func(s selector) bool { return m.families[s.family] != nil })
		if i < 0 {
			continue
		}
		counts := m.buckets(choices[i])
		for bound, n := range old.buckets(choices[i]) {
			counts[bound] -= n
		}
		all[name+"_p50"], all[name+"_p99"] = quantile(counts, 0.5), quantile(counts, 0.99)
	}
	return all
}

// quantile interpolates within the cumulative buckets of a histogram, as Prometheus's histogram_quantile does. It
// returns NaN if the histogram is empty.
func quantile(counts map[float64]float64, q float64) float64 {
	rank := q * counts[math.Inf(1)]
	if rank <= 0 {
		return math.NaN()
	}
	var lower, below float64
	for _, bound := range slices.Sorted(maps.Keys(counts)) {
		if math.IsInf(bound, 1) {
			break
		}
		if counts[bound] >= rank {
			return lower + (bound-lower)*(rank-below)/(counts[bound]-below)
		}
		lower, below = bound, counts[bound]
	}
	return lower
}
