package server

import (
	"go.uber.org/zap"

	"keelson/internal/state/alarm"
)

// shownAlarms are the alarms that the metrics show.
type shownAlarms map[alarm.Alarm]struct{}

// showAlarms updates the alarm metrics at startup, after an alarm entry and after a snapshot is installed. It
// runs on the apply goroutine.
func (a *Applier) showAlarms() {
	s := a.s
	raised := shownAlarms{}
	for _, al := range s.cfg.Machine.Alarms.List(alarm.None) {
		raised[al] = struct{}{}
		if _, shown := a.alarms[al]; !shown {
			s.cfg.Metrics.Alarm(al.Member, al.Kind.String(), true)
			s.log.Warn("alarm raised", zap.String("alarm", al.Kind.String()), zap.Stringer("from", al.Member))
		}
	}
	for al := range a.alarms {
		if _, still := raised[al]; !still {
			s.cfg.Metrics.Alarm(al.Member, al.Kind.String(), false)
			s.log.Warn("alarm disarmed", zap.String("alarm", al.Kind.String()), zap.Stringer("from", al.Member))
		}
	}
	a.alarms = raised
}
