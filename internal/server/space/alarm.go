package space

import (
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
)

// An alarm that the quota raised is cleared once less than clearPercent of the quota has been in use for clearDelay.
// See docs/internals/adr/0016-the-space-alarm-clears-itself.md.
const (
	clearPercent = 90
	// clearDelay gives a script that was written for etcd the time to compact, defragment and disarm the alarm itself.
	clearDelay = 15 * time.Second
	clearCheck = time.Second // the interval between checks while a marked alarm is active
)

// Cluster is the interface through which a Manager raises and clears alarms.
type Cluster interface {
	// Members returns the IDs of all members, including learners.
	Members() []base.MemberID
	// IsKeelson reports whether a member ran Keelson when it last connected to this process.
	IsKeelson(id base.MemberID) bool
	// Connected reports whether a member is connected now.
	Connected(id base.MemberID) bool
	// StandsInFor reports whether this member leads and the given member cannot clear its own alarm.
	StandsInFor(ctx context.Context, id base.MemberID) bool
	// Linearize waits until this member has applied all entries that were committed before the call.
	Linearize(ctx context.Context) error
	// ProposeMarked proposes a request with a mark and waits until it is applied.
	ProposeMarked(ctx context.Context, r *pb.AlarmRequest, mark alarm.Mark) error
}

// RunAlarm raises alarms on behalf of Outgrown, which cannot wait for a proposal. It returns when Config.Life
// stops.
func (m *Manager) RunAlarm() {
	for {
		select {
		case <-m.overfull:
			m.raiseAlarm(m.cfg.Life.Context(), m.overfullCost.Load())
		case <-m.cfg.Life.Done():
			return
		}
	}
}

// raiseAlarm proposes this member's NOSPACE alarm, because a request with the given cost did not fit. All members
// reject writes until the alarm is disarmed.
func (m *Manager) raiseAlarm(ctx context.Context, cost int64) {
	own := alarm.Alarm{Member: m.cfg.ID, Kind: alarm.NoSpace}
	if slices.Contains(m.cfg.Alarms.List(alarm.NoSpace), own) {
		return
	}
	mark := alarm.Mark{Cost: cost}
	for _, id := range m.cfg.Cluster.Members() {
		if m.cfg.Cluster.IsKeelson(id) {
			mark.Keelson = append(mark.Keelson, id)
		}
	}
	err := m.cfg.Cluster.ProposeMarked(caller.AsRoot(ctx), alarmRequest(pb.AlarmRequest_ACTIVATE, own), mark)
	if err != nil {
		m.cfg.Logger.Warn("failed to raise the NOSPACE alarm", zap.Error(err))
		return
	}
	lifecycle.Signal(m.raised)
}

func alarmRequest(action pb.AlarmRequest_AlarmAction, a alarm.Alarm) *pb.AlarmRequest {
	return &pb.AlarmRequest{Action: action, MemberID: uint64(a.Member), Alarm: pb.AlarmType(a.Kind)}
}

// AlarmsChanged tells the Manager that an alarm may have been raised or disarmed. It does not block.
func (m *Manager) AlarmsChanged() { lifecycle.Signal(m.alarmsChanged) }

// ClearsItself reports whether an active alarm will be disarmed without a command once enough space has been freed.
func (m *Manager) ClearsItself(a alarm.Alarm) bool {
	mark, marked := m.cfg.Alarms.Mark(a)
	if !marked || !m.allKeelson(mark) {
		return false
	}
	// If the size is already low, the alarm was raised by one request that is large compared with the quota. Nobody
	// should be told to wait for that request to fit.
	return !m.belowClearPercent() || !m.exceeds(mark.Cost)
}

// allKeelson reports whether every member is known to run Keelson. The mark speaks only for members that are not
// connected, because a member may have gone back to etcd since the alarm was raised.
func (m *Manager) allKeelson(mark alarm.Mark) bool {
	c := m.cfg.Cluster
	for _, id := range c.Members() {
		if !c.IsKeelson(id) && (c.Connected(id) || !slices.Contains(mark.Keelson, id)) {
			return false
		}
	}
	return true
}

func (m *Manager) belowClearPercent() bool {
	return m.cfg.Quota <= 0 || float64(m.live.Load()) < float64(m.cfg.Quota)*clearPercent/100
}

// mayClear reports whether the cause of an alarm is gone and this member is the one to clear the alarm.
func (m *Manager) mayClear(ctx context.Context, a alarm.Alarm) bool {
	mark, marked := m.cfg.Alarms.Mark(a)
	if !marked || !m.belowClearPercent() || m.exceeds(mark.Cost) || !m.allKeelson(mark) {
		return false
	}
	return a.Member == m.cfg.ID || m.cfg.Cluster.StandsInFor(ctx, a.Member)
}

// RunClear clears the alarms that a quota raised once there is free space again. It needs no timer while there are
// no such alarms. It returns when Config.Life stops.
func (m *Manager) RunClear() {
	ctx := m.cfg.Life.Context()
	select {
	case <-m.cfg.Ready:
	case <-ctx.Done():
		return
	}
	var since map[alarm.Alarm]time.Time
	for ctx.Err() == nil {
		since = m.clearDue(ctx, since)
		if len(m.markedAlarms()) > 0 {
			m.cfg.Life.Sleep(ctx, clearCheck)
			continue
		}
		since = nil
		select {
		case <-m.alarmsChanged:
		case <-ctx.Done():
		}
	}
}

func (m *Manager) markedAlarms() []alarm.Alarm {
	return slices.DeleteFunc(m.cfg.Alarms.List(alarm.NoSpace), func(a alarm.Alarm) bool {
		_, marked := m.cfg.Alarms.Mark(a)
		return !marked
	})
}

// clearDue clears the alarms for which mayClear has been true for clearDelay. The argument is the result of the
// previous call, which says since when it has been true for each alarm.
func (m *Manager) clearDue(ctx context.Context, since map[alarm.Alarm]time.Time) map[alarm.Alarm]time.Time {
	next, now := map[alarm.Alarm]time.Time{}, m.cfg.Clock.Now()
	for _, a := range m.markedAlarms() {
		if !m.mayClear(ctx, a) {
			continue
		}
		first, seen := since[a]
		if !seen {
			first = now
		}
		next[a] = first
		if now.Sub(first) < clearDelay {
			continue
		}
		delete(next, a) // a failed attempt is repeated after another delay
		if err := m.clear(ctx, a); err != nil && ctx.Err() == nil {
			m.cfg.Logger.Warn("failed to clear the NOSPACE alarm; trying again later", zap.Error(err))
		}
	}
	return next
}

// clear disarms an alarm, unless the latest state no longer permits that.
func (m *Manager) clear(ctx context.Context, a alarm.Alarm) error {
	ctx = caller.AsRoot(ctx)
	if err := m.cfg.Cluster.Linearize(ctx); err != nil {
		return err
	}
	if !m.mayClear(ctx, a) {
		return nil
	}
	res, err := m.propose(ctx, pb.AlarmRequest_DEACTIVATE, a)
	switch {
	case err != nil || len(res.Alarms) == 0:
		return err
	case !res.Marked:
		// An operator raised the alarm after the check above. The entry cannot carry a condition, because etcd would
		// ignore it.
		if _, err := m.propose(ctx, pb.AlarmRequest_ACTIVATE, a); err != nil {
			m.cfg.Logger.Error("disarmed a NOSPACE alarm that an operator had just raised, and failed to raise it again",
				zap.Stringer("from", a.Member), zap.Error(err))
		}
		return nil
	}
	m.cfg.Logger.Info("cleared the NOSPACE alarm, because there is free space again", zap.Stringer("from", a.Member),
		zap.Int64("bytes-in-use", m.live.Load()), zap.Int64("quota-bytes", m.cfg.Quota))
	return nil
}

func (m *Manager) propose(ctx context.Context, do pb.AlarmRequest_AlarmAction, a alarm.Alarm) (*state.Result, error) {
	return m.cfg.Member.Propose(ctx, wire.KindAlarm, alarmRequest(do, a))
}
