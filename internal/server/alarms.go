package server

import (
	"go.uber.org/zap"

	"keelson/internal/state/alarm"
)

// shownAlarms are the alarms that the metrics show.
type shownAlarms map[alarm.Alarm]struct{}

// showAlarms updates the alarm metrics at startup, after an alarm entry and after a snapshot is installed. It
// runs on the apply goroutine.
func (s *Server) showAlarms() {
	raised := shownAlarms{}
	for _, a := range s.cfg.Machine.Alarms.List(alarm.None) {
		raised[a] = struct{}{}
		if _, shown := s.alarms[a]; !shown {
			s.cfg.Metrics.Alarm(a.Member, a.Kind.String(), true)
			s.log.Warn("alarm raised", zap.String("alarm", a.Kind.String()), zap.Stringer("from", a.Member))
		}
	}
	for a := range s.alarms {
		if _, still := raised[a]; !still {
			s.cfg.Metrics.Alarm(a.Member, a.Kind.String(), false)
			s.log.Warn("alarm disarmed", zap.String("alarm", a.Kind.String()), zap.Stringer("from", a.Member))
		}
	}
	s.alarms = raised
}
