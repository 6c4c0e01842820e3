package space

import "go.uber.org/zap"

// fullness is the warning level for the use of the space quota. The levels warn operators before writes are
// rejected. There is no alarm to disarm: the level drops when history is compacted.
type fullness int

const (
	belowWarning fullness = iota
	filling
	nearlyFull
)

// Percentages of the quota at which each level begins. A level ends at a slightly lower percentage, so that
// small changes do not repeat the warning.
const (
	fillingPercent    = 80
	nearlyFullPercent = 95
	slackPercent      = 5
)

// next returns the level that follows f, given the number of bytes in use and the quota.
func (f fullness) next(used, quota int64) fullness {
	if quota <= 0 {
		return belowWarning
	}
	at := func(percent int64) bool { return float64(used) >= float64(quota)*float64(percent)/100 }
	switch {
	case at(nearlyFullPercent):
		return nearlyFull
	case f == nearlyFull && at(nearlyFullPercent-slackPercent):
		return nearlyFull
	case at(fillingPercent):
		return filling
	case f >= filling && at(fillingPercent-slackPercent):
		return filling
	}
	return belowWarning
}

// percent returns the percentage at which the level begins.
func (f fullness) percent() int {
	switch f {
	case filling:
		return fillingPercent
	case nearlyFull:
		return nearlyFullPercent
	}
	return 0
}

// measureLog updates the size of the segments. It may be called from any goroutine.
func (m *Manager) measureLog() {
	sizes := m.cfg.Member.Log().Stats()
	m.used.Store(sizes.Bytes)
	m.live.Store(sizes.LiveBytes)
	if m.cfg.Quota <= 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	was := m.warned
	m.warned = was.next(sizes.LiveBytes, m.cfg.Quota)
	if m.warned == was {
		return
	}
	m.cfg.Metrics.QuotaWarning(m.warned.percent())
	fields := []zap.Field{
		zap.Int64("bytes-in-use", sizes.LiveBytes),
		zap.Int64("quota-bytes", m.cfg.Quota),
		zap.Int("percent-used", int(100*float64(sizes.LiveBytes)/float64(m.cfg.Quota))),
		zap.Int("warning-percent", m.warned.percent()),
	}
	if m.warned > was {
		m.cfg.Logger.Warn("the space quota is nearly used up; compact old revisions, or writes will be rejected", fields...)
		return
	}
	m.cfg.Logger.Info("history was compacted; less of the space quota is used", fields...)
}
