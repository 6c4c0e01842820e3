package app

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/clock"
	"keelson/internal/config"
	"keelson/internal/obs"
	"keelson/internal/testing/fakedisk"
)

// TestUsageMetrics: the metrics come some time after the start, and requests are counted, unless that
// is off.
func TestUsageMetrics(t *testing.T) { synctest.Test(t, usageMetrics) }

func usageMetrics(t *testing.T) {
	for _, on := range []bool{true, false} {
		cfg := config.Default()
		cfg.DataDir, cfg.UsageMetrics = dataDir, on
		registry := prometheus.NewRegistry()
		m, err := StartMember(t.Context(), &cfg, Outside{
			FS: fakedisk.NewMem(), Clock: clock.Real{}, Logger: zap.NewNop(), Metrics: obs.NewMetrics(registry, obs.MetricsOptions{}),
			Rand: rand.New(rand.NewPCG(1, 2)), LockDB: noEtcd, Getenv: keyIn,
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
			t.Errorf("--usage-metrics=%v: metrics %v", on, found)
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
