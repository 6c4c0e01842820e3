package app

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/telemetry/observability"
)

// TestCertificatesThatEnd checks that a certificate is reported during the 30 days before it expires and after it
// has expired.
func TestCertificatesThatEnd(t *testing.T) {
	cfg := tlsConfig(t, "http://127.0.0.1:1", "https://127.0.0.1:2")
	cfg.PeerTLS.Auto = true // valid for a year
	s, _, err := opened(memfs.NewMem(), cfg)
	must(t, err)
	file, end, err := s.peer.Ends()
	must(t, err)
	if days := end.Sub(clock.Real{}.Now()).Hours() / 24; days < 364 || days > 367 {
		t.Fatalf("the certificate expires in %f days, want about 365", days)
	}
	registry := prometheus.NewRegistry()
	m := observability.NewMetrics(registry, observability.MetricsOptions{})
	const day = 24 * time.Hour
	for _, row := range []struct {
		left time.Duration
		want string
	}{
		{31 * day, ""},
		{12*day + time.Hour, "the certificate in " + file + " ends in 12 days"},
		{-2*day - time.Hour, "the certificate in " + file + " ended 2 days ago"},
	} {
		if got := s.ending(end.Add(-row.left), m); got != row.want {
			t.Errorf("%s before: %q, want %q", row.left, got, row.want)
		}
	}
	families, err := registry.Gather()
	must(t, err)
	for _, f := range families {
		if f.GetName() == "keelson_certificate_expiry_timestamp_seconds" &&
			f.GetMetric()[0].GetGauge().GetValue() == float64(end.Unix()) {
			return
		}
	}
	t.Error("no metric has the end of its validity")
}
