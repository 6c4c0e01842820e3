package app

import (
	"math/rand/v2"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/storage/datadir"
	"keelson/internal/telemetry/observability"
)

func TestSeriesSurviveRestart(t *testing.T) { synctest.Test(t, seriesSurviveRestart) }

func seriesSurviveRestart(t *testing.T) {
	disk := memfs.NewMem()
	runForAMinute := func(usageMetrics bool) *Member {
		cfg := config.Default()
		cfg.DataDir, cfg.UsageMetrics = dataDir, usageMetrics
		m, err := StartMember(t.Context(), &cfg, Outside{
			FS:      disk,
			Clock:   clock.Real{},
			Logger:  zap.NewNop(),
			Metrics: observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{}),
			Rand:    rand.New(rand.NewPCG(1, 2)),
			LockDB:  noEtcd,
			Getenv:  keyIn,
		})
		must(t, err)
		pass(time.Minute + time.Second)
		must(t, m.Stop())
		return m
	}
	runForAMinute(false)
	if _, err := disk.Stat(path.Join(dataDir, "member", datadir.SeriesName)); err == nil {
		t.Error("the series were saved with --usage-metrics=false, want no file")
	}
	first := runForAMinute(true).series.Query(&keelsonv1.SeriesRequest{})
	second := runForAMinute(true).series.Query(&keelsonv1.SeriesRequest{})
	if second.FromUnixMs != first.FromUnixMs || len(second.Events) <= len(first.Events) {
		t.Errorf("after a restart, the series begin at %d and have %d events; want %d and more than %d events",
			second.FromUnixMs, len(second.Events), first.FromUnixMs, len(first.Events))
	}
}
