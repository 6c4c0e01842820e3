package console

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/testing/fakeclock"
)

// metricsAfter returns the metrics of a member that started at the given time and has served n puts.
func metricsAfter(started, n int) string {
	return fmt.Sprintf(`# TYPE process_start_time_seconds gauge
process_start_time_seconds %[1]d
# TYPE etcd_debugging_mvcc_keys_total gauge
etcd_debugging_mvcc_keys_total %[2]d
# TYPE grpc_server_msg_received_total counter
grpc_server_msg_received_total{grpc_method="Put",grpc_type="unary"} %[2]d
# TYPE grpc_server_handled_total counter
grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Put",grpc_type="unary"} %[3]d
grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Watch",grpc_type="bidi_stream"} %[2]d
# TYPE etcd_disk_wal_fsync_duration_seconds histogram
etcd_disk_wal_fsync_duration_seconds_bucket{le="1"} 0
etcd_disk_wal_fsync_duration_seconds_bucket{le="2"} %[2]d
etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} %[2]d
`, started, n, n/10)
}

func TestScrapedSeries(t *testing.T) {
	m := &scraped{series: map[string]values{}}
	for i, text := range []string{
		metricsAfter(1, 0), metricsAfter(1, 50), metricsAfter(1, 150),
		"", // a failed scrape
		metricsAfter(1, 200),
		metricsAfter(2, 300), // a restart
	} {
		metrics, err := parseEtcdMetrics(strings.NewReader(text), time.Unix(int64(5*i), 0))
		if err != nil {
			t.Fatal(err)
		}
		if text == "" {
			err = errors.New("no response")
		}
		m.add(int64(300+i), metrics, err)
	}
	for perStep, want := range map[int64]map[string]string{
		1: {
			"keys": "[0 50 150 NaN 200 300]", "puts": "[NaN 10 20 NaN NaN NaN]",
			"failed_unavailable": "[NaN 1 2 NaN NaN NaN]", "sync_p50": "[NaN 1.5 1.5 NaN NaN NaN]",
			"write_p99": "", "memory_bytes": "",
		},
		3: {"puts": "[15 NaN]", "sync_p99": "[1.99 NaN]"},
	} {
		var response keelsonv1.SeriesResponse
		m.fill(&response, perStep)
		if response.FromUnixMs != 1_500_000 {
			t.Errorf("%d samples per step: the series start at %d, want 1500000", perStep, response.FromUnixMs)
		}
		got := map[string]string{}
		for _, s := range response.Series {
			got[s.Name] = fmt.Sprint(s.Values)
		}
		for name := range want {
			if got[name] != want[name] {
				t.Errorf("%d samples per step: %s = %q, want %q", perStep, name, got[name], want[name])
			}
		}
	}
	m.add(1_000_000, m.last, nil)
	if n := len(m.series["keys"]); n != keptSamples {
		t.Errorf("%d samples are kept after a long gap, want %d", n, keptSamples)
	}
}

func TestScrapeUsesTheClientsTLSSettings(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, metricsAfter(1, 7))
	}))
	defer server.Close()
	s := scraper{tls: server.Client().Transport.(*http.Transport).TLSClientConfig, clock: fakeclock.New(time.Unix(0, 0))}
	for _, endpoint := range []string{server.URL, server.Listener.Addr().String()} {
		metrics, err := s.scrape(t.Context(), endpoint)
		if got := metrics.sum(etcdGauges["keys"]); err != nil || got != 7 {
			t.Errorf("scrape(%s) found %v keys, %v; want 7", endpoint, got, err)
		}
	}
}

func TestMetricsAreBounded(t *testing.T) {
	huge := strings.Repeat("# "+strings.Repeat("x", 1021)+"\n", maxMetricsBytes/1024+1)
	if _, err := parseEtcdMetrics(strings.NewReader(huge), time.Time{}); err == nil {
		t.Errorf("parsed %d bytes of metrics, want an error", len(huge))
	}
}
