package observability

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
	"keelson/internal/base/wire"
	"keelson/internal/telemetry/usage"
)

func addHostileSeeds(f *testing.F) {
	for _, s := range []string{"", "other", "\xff", "\x1b[2J\r\n", "\x7f\u009b\u202e", `"\`, strings.Repeat("€", 200)} {
		f.Add(s)
	}
}

func metricsPage(h http.Handler) string {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	return w.Body.String()
}

// FuzzLabels passes text to every label whose values we do not choose. Panics are not recovered here.
func FuzzLabels(f *testing.F) {
	addHostileSeeds(f)
	f.Fuzz(func(t *testing.T, text string) {
		m, registry := newTestMetrics(false)
		tally := usage.New(&keelsonv1.UsageRequest{})
		for _, key := range []string{text, "/registry/" + text + "/x", "/registry/a.b/" + text} {
			tally.Add([]byte(key), usage.Sizes{Live: 1, Versions: 1})
		}
		var counted keelsonv1.UsageResponse
		tally.Fill(&counted)
		counted.Groups = append(counted.Groups, &keelsonv1.UsageGroup{Name: text})
		m.CollectUsage(func() *keelsonv1.UsageResponse { return &counted }, true)
		m.GRPC.ClientRequest("unary", text)
		m.ServerHooks().PromoteFailed(text)
		m.SetClusterVersion(text+"old", text)
		for name, family := range gather(t, registry) {
			for _, series := range family.Metric {
				for _, label := range series.Label {
					if !safetext.IsPrintable(label.GetValue()) {
						t.Errorf("%s has the label %q, want printable text", name, label.GetValue())
					}
				}
			}
		}
	})
}

func TestLabelValuesAreBounded(t *testing.T) {
	m, registry := newTestMetrics(false)
	for i := range 2 * maxLabelValues {
		m.GRPC.ClientRequest("unary", fmt.Sprint(i))
		m.ServerHooks().PromoteFailed(fmt.Sprint(i))
	}
	all := gather(t, registry)
	for _, name := range []string{"etcd_server_client_requests_total", "etcd_server_learner_promote_failures"} {
		got := len(all[name].GetMetric())
		if got != maxLabelValues+1 {
			t.Errorf("%s has %d series, want %d", name, got, maxLabelValues+1)
		}
	}
}

func TestScrapeSurvivesPanics(t *testing.T) {
	m := NewMetrics(prometheus.NewRegistry(), MetricsOptions{Logger: zap.NewNop()})
	broken := true
	fail := func() {
		if broken {
			panic("bug")
		}
	}
	m.CollectBackups(func() (Backups, bool) { // runs on a goroutine of the registry
		fail()
		return Backups{Revision: 7}, true
	})
	m.CountDroppedLines(func() uint64 { // runs when the metric is written
		fail()
		return 8
	})
	h := m.Handler(fail)
	page := metricsPage(h)
	if !strings.Contains(page, "\netcd_server_has_leader ") {
		t.Errorf("scrape with three panics: got %.300q, want the other metrics", page)
	}
	broken = false
	page = metricsPage(h)
	for _, want := range []string{
		"keelson_recovered_panics_total 3", "keelson_backup_revision 7", "keelson_log_dropped_lines_total 8",
	} {
		if !strings.Contains(page, "\n"+want+"\n") {
			t.Errorf("the next scrape has no line %q", want)
		}
	}
}

// FuzzLogLine checks that text cannot forge a line or reach the terminal of whoever reads the log.
func FuzzLogLine(f *testing.F) {
	addHostileSeeds(f)
	f.Fuzz(func(t *testing.T, text string) {
		for _, format := range []string{"json", "console"} {
			options, path := fileOptions(t)
			options.Format = format
			log, err := NewLog(options)
			must(t, err)
			log.Warn("member "+text, zap.String("s", text), zap.ByteString("b", []byte(text)),
				zap.Error(fmt.Errorf("%s", text)))
			log.Close()
			lines := readLines(t, path)
			if len(lines) != 1 || !safetext.IsPrintable(strings.ReplaceAll(lines[0], "\t", " ")) {
				t.Fatalf("%s format: got %q, want one printable line", format, lines)
			}
			if format == "json" && !json.Valid([]byte(lines[0])) {
				t.Errorf("got %q, want valid JSON", lines[0])
			}
		}
	})
}

// makeCallsWith makes one call of each kind that contains keys. Each call fails with errText.
func makeCallsWith(tr *Tracing, key []byte, errText string) (calls int) {
	put := &wire.PutRequest{Key: key}
	requests := []any{
		put, &wire.RangeRequest{Key: key, RangeEnd: key}, &wire.DeleteRangeRequest{Key: key, RangeEnd: key},
		&wire.WatchCreateRequest{Key: key, RangeEnd: key},
		&wire.TxnRequest{Compare: []wire.Compare{{Key: key}}, Success: []wire.RequestOp{{Put: put}}},
	}
	for _, r := range requests {
		made(tr, callContext(), "/etcdserverpb.KV/Call", r, nil, status.Error(codes.Internal, errText))
	}
	return len(requests)
}

// exported shuts down tr and returns the spans that the collector has received. Unlike Close, it has no timeout.
func exported(t *testing.T, tr *Tracing, c *collector) []string {
	t.Helper()
	must(t, tr.provider.Shutdown(t.Context()))
	return c.lines()
}

// FuzzSpans checks that no text makes the export of a batch of spans fail.
func FuzzSpans(f *testing.F) {
	addHostileSeeds(f)
	f.Fuzz(func(t *testing.T, text string) {
		c := newCollector(t)
		tr, _ := newTracing(t, c.listener.Addr().String(), 1e6)
		want := 2 * makeCallsWith(tr, []byte(text), text) // one span for the call and one for the request
		got := len(exported(t, tr, c))
		if got != want {
			t.Errorf("the collector got %d spans, want %d", got, want)
		}
	})
}

func TestSpansHideKeys(t *testing.T) {
	for _, hide := range []bool{false, true} {
		c := newCollector(t)
		tr, err := NewTracing(t.Context(), TracingConfig{
			Address: c.listener.Addr().String(), PerMillion: 1e6, Logger: zap.NewNop(), HideKeys: hide,
		})
		must(t, err)
		makeCallsWith(tr, []byte("confidential"), "failed")
		spans := strings.Join(exported(t, tr, c), "\n")
		if !strings.Contains(spans, "delete_range") || strings.Contains(spans, "confidential") == hide {
			t.Errorf("HideKeys=%v: got these spans, want the key unless it is hidden:\n%s", hide, spans)
		}
	}
}
