package observability

import (
	"fmt"
	"maps"
	"math"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc/codes"

	"keelson/internal/base/clock"
)

func newTestMetrics(extensive bool) (*Metrics, *prometheus.Registry) {
	reg := prometheus.NewRegistry()
	return NewMetrics(reg, MetricsOptions{
		ServerVersion: "3.7.1",
		Extensive:     extensive,
		Clock:         clock.Real{},
		Features:      []Feature{{"AllAlpha", "ALPHA", false}, {"FastLeaseKeepAlive", "BETA", true}},
	}), reg
}

// fact is one row of testdata/metrics.txt.
type fact struct {
	kind    dto.MetricType
	name    string
	labels  []string
	buckets []float64
}

func readFacts(t *testing.T) []fact {
	t.Helper()
	b, err := os.ReadFile("testdata/metrics.txt")
	must(t, err)
	kinds := map[string]dto.MetricType{
		"C": dto.MetricType_COUNTER,
		"G": dto.MetricType_GAUGE,
		"H": dto.MetricType_HISTOGRAM,
		"S": dto.MetricType_SUMMARY,
	}
	var facts []fact
	for line := range strings.Lines(string(b)) {
		words := strings.Fields(line)
		if len(words) < 2 || words[0] == "#" {
			continue
		}
		f := fact{kind: kinds[words[0]], name: words[1]}
		for _, w := range words[2:] {
			if strings.HasPrefix(w, "{") {
				f.labels = strings.Split(strings.Trim(w, "{}"), ",")
				slices.Sort(f.labels)
				continue
			}
			f.buckets = parseBuckets(t, w)
		}
		facts = append(facts, f)
	}
	return facts
}

func parseBuckets(t *testing.T, s string) []float64 {
	t.Helper()
	isExp := strings.HasPrefix(s, "exp")
	var nums []float64
	for _, w := range strings.Split(strings.Trim(strings.TrimPrefix(s, "exp"), "()"), ",") {
		v, err := strconv.ParseFloat(w, 64)
		must(t, err)
		nums = append(nums, v)
	}
	if !isExp {
		return nums
	}
	out := []float64{nums[0]}
	for len(out) < int(nums[2]) {
		out = append(out, out[len(out)-1]*nums[1])
	}
	return out
}

// use creates one series in every labeled family.
func use(m *Metrics) {
	h := m.ServerHooks()
	h.Request("Put", time.Millisecond, true)
	h.Applied("Put", time.Millisecond, false)
	h.RangeServed(time.Millisecond, true)
	h.Alarm(0x10, "NOSPACE", true)
	m.HealthChecked("livez", "serializable_read", true)
	m.SetMember(0x8e9e05c52164694d)
	m.SetClusterVersion("", "3.6")
	m.SetClusterVersion("3.6", "3.7")
	m.Server.LearnerPromoteFailures.WithLabelValues("x").Inc()
	m.GRPC.ClientRequest("unary", "")
	m.GRPC.StreamFailed("send", "watch")
	n := &m.Network
	for _, v := range []*prometheus.GaugeVec{n.ActivePeers, n.KnownPeers} {
		v.WithLabelValues("1", "2").Set(1)
	}
	n.DisconnectedPeers.WithLabelValues("1", "2").Inc()
	for _, v := range []*prometheus.CounterVec{
		n.PeerSentBytes, n.PeerSentFailures, n.PeerReceivedBytes, n.PeerReceivedFailures,
		n.SnapshotSent, n.SnapshotSendFailures, n.SnapshotReceived, n.SnapshotReceiveFailed,
	} {
		v.WithLabelValues("2").Inc()
	}
	for _, v := range []*prometheus.HistogramVec{n.PeerRoundTrip, n.SnapshotSendDuration, n.SnapshotReceiveDuration} {
		v.WithLabelValues("2").Observe(1)
	}
	n.SnapshotSending.WithLabelValues("2").Set(0)
	n.SnapshotReceiving.WithLabelValues("2").Set(0)
}

// TestClientRequests checks that all versions are counted, even though only the last series is cached.
func TestClientRequests(t *testing.T) {
	m, reg := newTestMetrics(false)
	g := m.GRPC
	for _, version := range []string{"3.5", "3.5", "", "3.5", ""} {
		g.ClientRequest("unary", version)
		g.ClientRequest("bidi_stream", "3.7")
	}
	got := map[string]float64{}
	for _, m := range gather(t, reg)["etcd_server_client_requests_total"].GetMetric() {
		name := ""
		for _, l := range m.GetLabel() {
			name += l.GetValue() + " "
		}
		got[name] = m.GetCounter().GetValue()
	}
	want := map[string]float64{"3.5 unary ": 3, "unknown unary ": 2, "3.7 stream ": 5}
	if !maps.Equal(got, want) {
		t.Errorf("client requests by version and type = %v, want %v", got, want)
	}
}

func gather(t *testing.T, reg *prometheus.Registry) map[string]*dto.MetricFamily {
	t.Helper()
	list, err := reg.Gather()
	must(t, err)
	out := map[string]*dto.MetricFamily{}
	for _, f := range list {
		out[f.GetName()] = f
	}
	return out
}

func TestFamilies(t *testing.T) {
	m, reg := newTestMetrics(true)
	m.Handler(nil)
	idle := gather(t, reg)
	use(m)
	used := gather(t, reg)
	known := map[string]bool{}
	for _, f := range readFacts(t) {
		known[f.name] = true
		if _, ok := idle[f.name]; !ok && len(f.labels) == 0 {
			t.Errorf("metric %s is not exported before its first use", f.name)
		}
		got, ok := used[f.name]
		if !ok {
			if !strings.HasPrefix(f.name, "etcd_debugging_store_") {
				t.Errorf("metric %s is not exported", f.name)
			}
			continue
		}
		if got.GetType() != f.kind {
			t.Errorf("type of metric %s = %s, want %s", f.name, got.GetType(), f.kind)
		}
		first := got.GetMetric()[0]
		var labels []string
		for _, l := range first.GetLabel() {
			labels = append(labels, l.GetName())
		}
		if f.labels != nil && !slices.Equal(labels, f.labels) {
			t.Errorf("%s: labels %v, want %v", f.name, labels, f.labels)
		}
		if f.kind == dto.MetricType_HISTOGRAM {
			checkBuckets(t, f, first.GetHistogram())
		}
	}
	for name := range used {
		if !known[name] && !strings.HasPrefix(name, "go_") && !strings.HasPrefix(name, "keelson_") {
			t.Errorf("metric %s is not in etcd's reference list and lacks the keelson_ prefix", name)
		}
	}
}

func checkBuckets(t *testing.T, f fact, h *dto.Histogram) {
	t.Helper()
	if len(h.GetBucket()) != len(f.buckets) {
		t.Errorf("%s: %d buckets, want %d", f.name, len(h.GetBucket()), len(f.buckets))
		return
	}
	for i, b := range h.GetBucket() {
		if math.Abs(b.GetUpperBound()-f.buckets[i]) > 1e-9*f.buckets[i] {
			t.Errorf("%s: bucket %d is %v, want %v", f.name, i, b.GetUpperBound(), f.buckets[i])
		}
	}
}

// scrape returns the text a monitoring system gets.
func scrape(t *testing.T, m *Metrics, onScrape func()) string {
	t.Helper()
	w := httptest.NewRecorder()
	m.Handler(onScrape).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	if ct := w.Header().Get("Content-Type"); w.Code != 200 || !strings.HasPrefix(ct, "text/plain; version=0.0.4") {
		t.Fatalf("GET /metrics: got status %d and Content-Type %q, want 200 and the Prometheus text format",
			w.Code, ct)
	}
	return w.Body.String()
}

func TestExactLines(t *testing.T) {
	m, _ := newTestMetrics(false)
	use(m)
	watch := m.GRPC.Method("etcdserverpb.Watch", "Watch", "bidi_stream")
	for range 6 {
		watch.Handled(codes.Canceled, watch.Started())
	}
	m.GRPC.Method("etcdserverpb.KV", "Put", "unary").Handled(codes.Code(99), time.Time{})
	m.GRPC.Method("v3electionpb.Election", "Campaign", "unary") // registered, never called
	m.GRPC.Method("v3lockpb.Lock", "Lock", "unary").Started()
	m.GRPC.BytesSent(5)
	m.ServerHooks().Operation(3, 0, 1, 0, 30)
	body := scrape(t, m, func() { m.MVCC.Keys.Set(7) })
	for _, want := range []string{
		`grpc_server_handled_total{grpc_code="Canceled",grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"} 6`,
		`grpc_server_handled_total{grpc_code="DataLoss",grpc_method="Check",grpc_service="grpc.health.v1.Health",grpc_type="unary"} 0`,
		`grpc_server_handled_total{grpc_code="OK",grpc_method="RangeStream",grpc_service="etcdserverpb.KV",grpc_type="server_stream"} 0`,
		`grpc_server_handled_total{grpc_code="Unknown",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1`,
		`grpc_server_started_total{grpc_method="LeaseKeepAlive",grpc_service="etcdserverpb.Lease",grpc_type="bidi_stream"} 0`,
		`grpc_server_started_total{grpc_method="Lock",grpc_service="v3lockpb.Lock",grpc_type="unary"} 1`,
		`etcd_server_version{server_version="3.7.1"} 1`,
		`etcd_cluster_version{cluster_version="3.7"} 1`,
		`etcd_cluster_version{cluster_version="3.6"} 0`,
		`etcd_server_id{server_id="8e9e05c52164694d"} 1`,
		`etcd_server_feature_enabled{name="AllAlpha",stage="ALPHA"} 0`,
		`etcd_server_feature_enabled{name="FastLeaseKeepAlive",stage="BETA"} 1`,
		`etcd_server_is_learner 0`,
		`etcd_mvcc_put_total 3`,
		`etcd_mvcc_delete_total 0`,
		`etcd_debugging_mvcc_keys_total 7`,
		`etcd_network_client_grpc_sent_bytes_total 5`,
		`etcd_server_client_requests_total{client_api_version="unknown",type="unary"} 1`,
		`etcd_debugging_server_alarms{alarm_type="NOSPACE",server_id="10"} 1`,
		`etcd_server_request_duration_seconds_count{success="true",type="Put"} 1`,
		`promhttp_metric_handler_requests_total{code="200"} 0`,
	} {
		if !strings.Contains(body, "\n"+want+"\n") {
			t.Errorf("missing %s", want)
		}
	}
	if strings.Contains(body, "grpc_server_handling_seconds") {
		t.Error("grpc_server_handling_seconds is exported without --metrics=extensive")
	}
	if strings.Contains(body, `grpc_service="v3electionpb`) {
		t.Error("the election service's series are exported before its first use")
	}
}

// TestTwoMembers checks that two members in one process share no metrics.
func TestTwoMembers(t *testing.T) {
	a, _ := newTestMetrics(false)
	b, _ := newTestMetrics(false)
	a.Lease.Granted.Inc()
	if body := scrape(t, b, nil); !strings.Contains(body, "\netcd_debugging_lease_granted_total 0\n") {
		t.Error("one member's lease grant was counted in another member's metrics")
	}
}

// TestHotPathAllocations checks that counting a request does not allocate.
func TestHotPathAllocations(t *testing.T) {
	m, _ := newTestMetrics(true)
	h := m.ServerHooks()
	put := m.GRPC.Method("etcdserverpb.KV", "Put", "unary")
	h.Request("Put", time.Millisecond, true)
	n := testing.AllocsPerRun(100, func() {
		start := put.Started()
		put.Received()
		put.Sent()
		put.Handled(codes.OK, start)
		h.Request("Put", time.Millisecond, true)
		h.Operation(1, 0, 0, 0, 10)
	})
	if n != 0 {
		t.Errorf("got %v allocations per request, want 0", n)
	}
}

func BenchmarkMethodSeries(b *testing.B) {
	m, _ := newTestMetrics(false)
	put := m.GRPC.Method("etcdserverpb.KV", "Put", "unary")
	for b.Loop() {
		start := put.Started()
		put.Received()
		put.Sent()
		put.Handled(codes.OK, start)
	}
}

func BenchmarkServerHooks(b *testing.B) {
	m, _ := newTestMetrics(false)
	h := m.ServerHooks()
	for b.Loop() {
		h.Request("Put", time.Millisecond, true)
		h.Applied("Put", time.Millisecond, true)
	}
}

func ExampleStreamType() {
	fmt.Println(StreamType(true, true), StreamType(false, true), StreamType(false, false))
	// Output: bidi_stream server_stream unary
}

func TestOpenReads(t *testing.T) {
	m, _ := newTestMetrics(false)
	ranges, puts := m.GRPC.Method("etcdserverpb.KV", "Range", "unary"), m.GRPC.Method("etcdserverpb.KV", "Put", "unary")
	puts.Started()
	first := ranges.Started()
	ranges.Started()
	ranges.Handled(codes.Unavailable, first)
	if n := m.GRPC.OpenReads(); n != 1 {
		t.Errorf("OpenReads() = %d, want 1", n)
	}
}

// TestClientVersionsAreBounded checks that the number of series is limited, because any client can choose the
// label's value.
func TestClientVersionsAreBounded(t *testing.T) {
	m, reg := newTestMetrics(false)
	m.GRPC.ClientRequest("unary", strings.Repeat("x", 1000))
	for i := range 1000 {
		m.GRPC.ClientRequest("unary", fmt.Sprint(i))
	}
	m.GRPC.ClientRequest("unary", "0")
	got := map[string]float64{}
	for _, m := range gather(t, reg)["etcd_server_client_requests_total"].GetMetric() {
		got[m.GetLabel()[0].GetValue()] = m.GetCounter().GetValue()
	}
	if len(got) != 65 || got["0"] != 2 || got["other"] != 1001-64 {
		t.Errorf("got %d series, %v requests for the first version and %v for others; want 65, 2 and 937",
			len(got), got["0"], got["other"])
	}
}
