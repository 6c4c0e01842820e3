package app

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"path"
	"slices"
	"time"

	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/errs"
	"keelson/internal/storage/datadir"
	"keelson/internal/telemetry/timeseries"
)

// seriesSaveInterval is how much of the plots a crash can lose. Each save writes up to 300 kB.
const seriesSaveInterval = 5 * time.Minute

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
				m.out.Metrics.Guard.Run("series", func() { m.series.Add(m.sample(ctx)) })
			case <-ctx.Done():
				return
			}
		}
	})
	m.background.Go(func() { m.keepSeries(ctx) })
}

// keepSeries loads the series of earlier runs, and then saves them periodically and once more when ctx is done. It has
// its own goroutine, so that a slow disk delays neither startup nor the samples that would show it.
func (m *Member) keepSeries(ctx context.Context) {
	file := timeseries.File{FS: m.out.FS, Name: path.Join(m.r.memberDir, datadir.SeriesName), Member: m.ID()}
	m.out.Metrics.Guard.Run("series", func() {
		err := file.Load(m.series)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			m.out.Logger.Info("ignoring the saved plots of the console", zap.String("path", file.Name), zap.Error(err))
		}
	})
	t := m.out.Clock.NewTicker(seriesSaveInterval)
	defer t.Stop()
	for ctx.Err() == nil {
		select {
		case <-t.C():
		case <-ctx.Done():
		}
		err := file.Save(m.series)
		if err != nil {
			m.out.Logger.Debug("failed to save the plots of the console", zap.Error(err))
		}
	}
}

func (m *Member) sample(ctx context.Context) *timeseries.Sample {
	resources := m.reporter.resources.report(ctx)
	s := m.out.Metrics.Sample()
	s.Time, s.Leader = m.out.Clock.Now(), m.replica.State().Leader
	sizes, watches := m.Server.Log().Stats(), m.hub.Stats()
	s.DiskBytes, s.InUseBytes = float64(sizes.Bytes), float64(sizes.LiveBytes)
	s.Watchers, s.SlowWatchers = float64(watches.Watchers), float64(watches.SlowWatchers)
	s.CPUCores, s.MemoryBytes = resources.CpuCores, float64(resources.MemoryBytes)
	s.DiskFreeBytes = float64(resources.DiskFreeBytes)
	if resources.DiskBytes == 0 {
		s.DiskFreeBytes = math.NaN()
	}
	v := m.r.machine.KV.View()
	defer v.Release()
	s.Keys = float64(v.Keys())
	for _, other := range m.r.machine.Members.All() {
		s.Members = append(s.Members, other.ID)
		switch {
		case other.ID == m.ID():
		case m.peers.connected(other.ID):
			s.RoundTrip = max(s.RoundTrip, m.peers.Contact(other.ID).RoundTrip)
		default:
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
