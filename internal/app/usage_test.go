package app

import (
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/telemetry/observability"
)

// TestUsageMetrics checks that the usage metrics appear some time after startup and that requests are counted,
// unless usage metrics are disabled.
func TestUsageMetrics(t *testing.T) { synctest.Test(t, usageMetrics) }

func usageMetrics(t *testing.T) {
	for _, on := range []bool{true, false} {
		cfg := config.Default()
		cfg.DataDir, cfg.UsageMetrics = dataDir, on
		registry := prometheus.NewRegistry()
		m, err := StartMember(t.Context(), &cfg, Outside{
			FS:      memfs.NewMem(),
			Clock:   clock.Real{},
			Logger:  zap.NewNop(),
			Metrics: observability.NewMetrics(registry, observability.MetricsOptions{}),
			Rand:    rand.New(rand.NewPCG(1, 2)),
			LockDB:  noEtcd,
			Getenv:  keyIn,
		})
		must(t, err)
		pass(2 * usageInterval)
		all, err := registry.Gather()
		must(t, err)
		found := false
		for _, f := range all {
			found = found || f.GetName() == "keelson_keyspace_keys"
		}
		if found != on {
			t.Errorf("--usage-metrics=%v: metrics exported = %v, want %v", on, found, on)
		}
		who := activity{m}
		if _, err := who.Top(t.Context(), &keelsonv1.TopRequest{}); (err == nil) != on {
			t.Errorf("--usage-metrics=%v: top: %v", on, err)
		}
		if _, err := who.Slow(t.Context(), &keelsonv1.SlowRequest{}); (err == nil) != on || (who.accounts() != nil) != on {
			t.Errorf("--usage-metrics=%v: slow: %v", on, err)
		}
		must(t, m.Stop())
	}
}

func TestMetricsNameKeysOnlyOnRequest(t *testing.T) {
	for _, byGroup := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m := startSized(t, memfs.NewMem(), Sizes{}, func(c *config.Config) {
				if byGroup {
					c.MetricsKeyGroups = true
				}
			})
			defer stopMember(t, m)
			put(t, m, "confidential", "v")
			put(t, m, "/registry/\xff/x", "v")
			pass(time.Minute)
			w := httptest.NewRecorder()
			m.out.Metrics.Handler(nil).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
			want := "keelson_keyspace_keys 2\n"
			if byGroup {
				want = `keelson_keyspace_keys{group="confidential"} 1`
			}
			page := w.Body.String()
			if !strings.Contains(page, want) || strings.Contains(page, "confidential") != byGroup {
				t.Errorf("--metrics-key-groups=%v: want %q, and key names only with the flag; got\n%s", byGroup, want, page)
			}
		})
	}
}
