package app

import (
	"context"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
	"keelson/internal/server/admission"
)

const (
	maxLimitsBytes = 1 << 20
	// sizeShare limits the time spent measuring key ranges that have a size limit to 1/sizeShare of one CPU.
	sizeShare = 50
)

// runAdmission polls the limits file until ctx is done. The limits are already in effect when
// it returns.
func (m *Member) runAdmission(ctx context.Context) {
	m.out.Metrics.Register(admissionCollector(m.Server.Queues))
	if m.cfg.Admission.LimitsFile == "" {
		return
	}
	seen := m.readLimits("")
	m.eachSecond(ctx, func() { seen = m.readLimits(seen) })
	var due time.Time
	m.eachSecond(ctx, func() {
		if start := m.out.Clock.Now(); !start.Before(due) {
			m.Server.Limits.CountSizes(ctx)
			due = start.Add(m.out.Clock.Now().Sub(start) * sizeShare)
		}
	})
}

func (m *Member) eachSecond(ctx context.Context, f func()) {
	t := m.out.Clock.NewTicker(time.Second)
	m.background.Go(func() {
		defer t.Stop()
		for {
			select {
			case <-t.C():
				m.out.Metrics.Guard.Run("admission", f)
			case <-ctx.Done():
				return
			}
		}
	})
}

// readLimits loads the limits file if it has changed. The before argument is the result of the previous call.
func (m *Member) readLimits(before string) (seen string) {
	file := m.cfg.Admission.LimitsFile
	data, err := vfs.ReadFile(m.out.FS, file, maxLimitsBytes)
	seen = "content " + string(data)
	if err != nil {
		seen = "error " + err.Error()
	}
	if seen == before {
		return seen
	}
	var rules []*admission.Rule
	if err == nil {
		rules, err = admission.ParseLimits(data)
	}
	if err != nil {
		m.out.Logger.Error(
			"ignoring the limits file and keeping the current limits; fix the file, no restart is needed",
			zap.String("path", file),
			zap.Error(err),
		)
	} else {
		m.out.Logger.Info("read the limits file", zap.String("path", file), zap.Int("rules", len(rules)))
	}
	m.Server.Queues.SetRules(rules, err)
	return seen
}
