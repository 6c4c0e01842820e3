package app

import (
	"context"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
)

const (
	usageInterval = 5 * time.Minute
	// usageShare limits counting keys for metrics to 1/usageShare of one CPU.
	usageShare = 200
)

// runUsageMetrics counts the keys for metrics until ctx ends.
func (m *Member) runUsageMetrics(ctx context.Context) {
	if !m.cfg.UsageMetrics {
		return
	}
	var last atomic.Pointer[keelsonv1.UsageResponse]
	m.out.Metrics.CollectUsage(last.Load, m.cfg.MetricsKeyGroups)
	m.background.Go(func() {
		pause := usageInterval / 10 // let startup finish first
		for {
			t := m.out.Clock.NewTimer(pause)
			select {
			case <-t.C():
			case <-ctx.Done():
				t.Stop()
				return
			}
			pause = usageInterval
			var a *keelsonv1.UsageResponse
			err := m.out.Metrics.Guard.Do("usage", func() (err error) {
				a, err = m.Server.Operations.CountKeys(ctx, &keelsonv1.UsageRequest{})
				return err
			})
			if err != nil {
				if ctx.Err() == nil {
					m.out.Logger.Warn("the keys could not be counted for metrics", zap.Error(err))
				}
				continue
			}
			last.Store(a)
			pause = max(pause, time.Duration(a.TookUs)*time.Microsecond*usageShare)
		}
	})
}
