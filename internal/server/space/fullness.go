package space

import (
	"fmt"

	"go.uber.org/zap"

	"keelson/internal/base/lifecycle"
	"keelson/internal/state/alarm"
)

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
	if m.warned > was {
		lifecycle.Signal(m.filled)
		return
	}
	m.cfg.Logger.Info("history was compacted; less of the space quota is used", m.quotaFields(sizes.LiveBytes)...)
}

func (m *Manager) quotaFields(inUse int64) []zap.Field {
	return []zap.Field{
		zap.Int64("bytes-in-use", inUse),
		zap.Int64("quota-bytes", m.cfg.Quota),
		zap.Int("percent-used", int(100*float64(inUse)/float64(m.cfg.Quota))),
	}
}

// RunWarnings logs a warning when the quota is nearly used up, and when this member has raised the alarm. Finding the
// cause takes a scan of the index, for which neither the apply goroutine nor the alarm should wait. RunWarnings
// returns when Config.Life stops.
func (m *Manager) RunWarnings() {
	for {
		select {
		case <-m.filled:
			m.mu.Lock()
			level := m.warned
			m.mu.Unlock()
			if level != belowWarning {
				m.warn("the space quota is nearly used up, and writes will be rejected when it is reached",
					zap.Int("warning-percent", level.percent()))
			}
		case <-m.raised:
			next := "writes resume by themselves once there is free space"
			if !m.ClearsItself(alarm.Alarm{Member: m.cfg.ID, Kind: alarm.NoSpace}) {
				next = "once there is free space, run etcdctl alarm disarm"
			}
			m.warn("space quota exceeded; raised the NOSPACE alarm", zap.String("next", next))
		case <-m.cfg.Life.Done():
			return
		}
	}
}

// warn logs a message with the cause of the quota's use and the remedy.
func (m *Manager) warn(message string, detail zap.Field) {
	inUse := m.live.Load()
	fields := m.quotaFields(inUse)
	cause, fix := "unknown", "compact old versions with --auto-compaction-retention, or raise --quota-backend-bytes"
	if old, err := m.cfg.OldVersions(m.cfg.Life.Context()); err == nil {
		cause, fix = m.explain(inUse, old)
		fields = append(fields, zap.Int64("old-versions-bytes", old))
	}
	m.cfg.Logger.Warn(message, append(fields, zap.String("cause", cause), zap.String("fix", fix), detail)...)
}

// explain returns what fills the quota and what to do about it, given the bytes in use and the part of them that a
// compaction would free. Old versions are the cause if removing them would end the warnings.
func (m *Manager) explain(inUse, old int64) (cause, fix string) {
	grow := fmt.Sprintf("restart the members one at a time with --quota-backend-bytes=%d", 2*max(m.cfg.Quota, inUse))
	switch {
	case filling.next(inUse, m.cfg.Quota) == belowWarning:
		return "a request that is larger than the rest of the quota", grow
	case filling.next(inUse-old, m.cfg.Quota) != belowWarning:
		return "current values", grow + ", or delete keys (see etcdctl du) and compact"
	case m.cfg.AutoCompaction:
		return "old versions of keys", "run etcdctl compact, and shorten --auto-compaction-retention"
	}
	return "old versions of keys", "run etcdctl compact, and start the members with --auto-compaction-retention=1h " +
		"unless a client such as Kubernetes compacts"
}
