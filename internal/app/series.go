package app

import (
	"context"
	"slices"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/errs"
	"keelson/internal/telemetry/timeseries"
)

// runSeries records the member's time series for charts until ctx is done.
func (m *Member) runSeries(ctx context.Context) {
	if !m.cfg.UsageMetrics {
		return
	}
	first := m.out.Metrics.Sample()
	first.Time = m.out.Clock.Now()
	m.series = timeseries.NewRecorder(first)
	t := m.out.Clock.NewTicker(timeseries.Step)
	m.background.Go(func() {
		defer t.Stop()
		for {
			select {
			case <-t.C():
				m.out.Metrics.Guard.Run("series", func() { m.series.Add(m.sample()) })
			case <-ctx.Done():
				return
			}
		}
	})
}

func (m *Member) sample() *timeseries.Sample {
	s := m.out.Metrics.Sample()
	s.Time, s.Leader = m.out.Clock.Now(), m.replica.State().Leader
	sizes, watches := m.Server.Log().Stats(), m.hub.Stats()
	s.DiskBytes, s.InUseBytes = float64(sizes.Bytes), float64(sizes.LiveBytes)
	s.Watchers, s.SlowWatchers = float64(watches.Watchers), float64(watches.SlowWatchers)
	v := m.r.machine.KV.View()
	defer v.Release()
	s.Keys = float64(v.Keys())
	for _, other := range m.r.machine.Members.All() {
		s.Members = append(s.Members, other.ID)
		if other.ID != m.ID() && !m.peers.connected(other.ID) {
			s.Disconnected = append(s.Disconnected, other.ID)
		}
	}
	for _, a := range m.Server.Alarms() {
		if kind := a.Kind.String(); !slices.Contains(s.Alarms, kind) {
			s.Alarms = append(s.Alarms, kind)
		}
	}
	return s
}

func (a activity) Series(ctx context.Context, r *keelsonv1.SeriesRequest) (*keelsonv1.SeriesResponse, error) {
	if _, err := a.m.Server.Callers().Known(ctx); err != nil {
		return nil, err
	}
	if a.m.series == nil {
		return nil, errs.New(errs.FailedPrecondition, "this member keeps no series: it runs with --usage-metrics=false")
	}
	out := a.m.series.Query(r)
	out.MemberId = uint64(a.m.ID())
	return out, nil
}
