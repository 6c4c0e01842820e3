package health

import (
	"cmp"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/replica"
)

// Replica decides whether the member can do its job.
type Replica interface {
	Condition() replica.Condition
	SetDiskFull(full bool)
}

// Unfit returns why this member cannot do its job, or "" if it can. It never blocks.
func (m *Monitor) Unfit() string {
	c := m.cfg.Replica.Condition()
	switch {
	case c.Withdrawn:
		return c.Cause.String() + "; clients are sent to the other members"
	case c.Cause == replica.Healthy:
		// The replica learns of a full disk with its next tick.
		return cmp.Or(m.Problem(base.ProblemDiskFull), m.Problem(base.ProblemOtherKeys))
	}
	return c.Cause.String()
}

// Withdrawn reports whether this member turns clients away because other members can serve them.
func (m *Monitor) Withdrawn() bool { return m.cfg.Replica.Condition().Withdrawn }

// Diverged reports whether this member has withdrawn because its data differs from the majority's.
func (m *Monitor) Diverged() bool { return m.cfg.Replica.Condition().Cause == replica.Diverged }

// OnConditionChange sets a function that is called after the result of Unfit or Withdrawn has changed.
func (m *Monitor) OnConditionChange(f func()) {
	m.mu.Lock()
	m.observer = f
	m.mu.Unlock()
	m.ConditionChanged()
}

// ConditionChanged implements the hook of the same name in package replica. It never blocks.
func (m *Monitor) ConditionChanged() { lifecycle.Signal(m.changed) }

// RunCondition reports changes of the member's condition until the member stops.
func (m *Monitor) RunCondition() {
	var last replica.Condition
	for {
		select {
		case <-m.changed:
		case <-m.cfg.Life.Done():
			return
		}
		now := m.cfg.Replica.Condition()
		m.reportCondition(last, now)
		last = now
		m.mu.Lock()
		observer := m.observer
		m.mu.Unlock()
		if observer != nil {
			observer()
		}
	}
}

func (m *Monitor) reportCondition(last, now replica.Condition) {
	notFollowing, withdrawn := "", ""
	if now.Cause != replica.DiskFull { // a full disk is reported as its own kind
		notFollowing = now.Cause.String()
	}
	if now.Withdrawn {
		withdrawn = "this member closes client connections so that clients use the other members"
	}
	m.SetProblem(base.ProblemNotFollowing, notFollowing)
	m.SetProblem(base.ProblemWithdrawn, withdrawn)
	switch {
	case now == last:
	case now.Cause == replica.Healthy:
		m.cfg.Logger.Info("this member is healthy again")
	case now.Withdrawn && !last.Withdrawn:
		m.cfg.Logger.Warn(withdrawn, zap.Stringer("reason", now.Cause))
	default:
		m.cfg.Logger.Warn("this member is not ready", zap.Stringer("reason", now.Cause),
			zap.Bool("accepts-clients", !now.Withdrawn))
	}
}

// ReportOtherKeys records why this member's keys cannot be trusted, which makes it unfit. An empty text clears the
// problem.
func (m *Monitor) ReportOtherKeys(text string) {
	if m.SetProblem(base.ProblemOtherKeys, text) {
		m.ConditionChanged()
	}
}

// ReportDiskFull records that writes are rejected for lack of disk space. RunDisk notices when space
// is available again.
func (m *Monitor) ReportDiskFull() {
	m.SetProblem(base.ProblemDiskFull, replica.DiskFull.String())
	m.cfg.Replica.SetDiskFull(true)
}

// RunDisk checks the disk space every election timeout until the member stops, because a member
// whose clients do not write would not notice a full disk otherwise. It is separate from Run because
// it blocks while the disk is stalled.
func (m *Monitor) RunDisk() {
	t := m.cfg.Clock.NewTicker(m.cfg.ElectionTimeout)
	defer t.Stop()
	for {
		select {
		case <-t.C():
			m.updateDiskFull()
		case <-m.cfg.Life.Done():
			return
		}
	}
}

func (m *Monitor) updateDiskFull() {
	if m.Problem(base.ProblemDiskFull) == "" {
		_ = m.cfg.CheckDisk(m.cfg.Life.Context()) // it reports a full disk itself
	} else if m.cfg.SpaceOK() == nil {
		m.SetProblem(base.ProblemDiskFull, "")
		m.cfg.Logger.Info("the disk has free space again")
		m.ConditionChanged() // Unfit may have reported the full disk without the replica ever noticing
	}
	m.cfg.Replica.SetDiskFull(m.Problem(base.ProblemDiskFull) != "")
}
