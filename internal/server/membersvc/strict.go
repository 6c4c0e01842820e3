package membersvc

import (
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/membership"
)

// The checks of --strict-reconfig-check stop an operator from making a change that would leave the cluster
// without a quorum. They use what this member knows before anything is proposed, so they protect against
// operator errors but guarantee nothing.

// healthInterval is how long a member must have been connected before it counts as healthy.
const healthInterval = 5 * time.Second

// started counts the members that ever published a name.
func started(ms []membership.Member) (n int) {
	for _, m := range ms {
		if m.Name != "" {
			n++
		}
	}
	return n
}

// connected counts the members in ms that have been connected for healthInterval.
func (m *Manager) connected(ms []membership.Member) int {
	return m.cfg.Leader.Connected(ms, m.cfg.Clock.Now().Add(-healthInterval))
}

// checkAdd checks that there would be a quorum even before the new member has started.
func (m *Manager) checkAdd(learner bool) error {
	if !m.cfg.Strict {
		return nil
	}
	vs := m.cfg.Members.Voters()
	if !learner && !startedEnough(started(vs), len(vs)+1) {
		return m.reject("member add", errs.ErrMemberNotEnoughStarted)
	}
	if len(vs) == 1 { // a single member must be able to grow
		return nil
	}
	if m.connected(vs) < membership.Quorum(len(vs)+1) {
		return m.reject("member add", errs.ErrUnhealthy)
	}
	return nil
}

// startedEnough reports whether enough voters have started, given the number that have started and the total
// number. One out of two is allowed, because that is how a cluster grows from a single member.
func startedEnough(started, size int) bool {
	return started == 1 && size == 2 || started >= membership.Quorum(size)
}

// checkPromote checks that the started members form a quorum once the learner has a vote.
// The learner itself counts as started.
func (m *Manager) checkPromote() error {
	if !m.cfg.Strict {
		return nil
	}
	vs := m.cfg.Members.Voters()
	if started(vs)+1 < membership.Quorum(len(vs)+1) {
		return m.reject("member promote", errs.ErrMemberNotEnoughStarted)
	}
	return nil
}

// checkRemove checks that the remaining members have a quorum. Removing a learner or a member that is down
// cannot hurt the quorum.
func (m *Manager) checkRemove(id base.MemberID) error {
	removed, known := m.cfg.Members.Get(id)
	if known && removed.IsLearner {
		return nil
	}
	if known && m.limitRemovals != nil {
		if err := m.limitRemovals(len(m.cfg.Members.Voters()) - 1); err != nil {
			return m.reject("member remove", err)
		}
	}
	if !m.cfg.Strict {
		return nil
	}
	vs := m.cfg.Members.Voters()
	remaining := make([]membership.Member, 0, len(vs))
	for _, v := range vs {
		if v.ID != id {
			remaining = append(remaining, v)
		}
	}
	if started(remaining) < membership.Quorum(len(remaining)) {
		return m.reject("member remove", errs.ErrMemberNotEnoughStarted)
	}
	if !m.cfg.Leader.ConnectedSince(id, m.cfg.Clock.Now()) {
		return nil
	}
	if m.connected(vs)-1 < 1+(len(vs)-1)/2 {
		return m.reject("member remove", errs.ErrUnhealthy)
	}
	return nil
}

// LimitRemovals adds a check for an operator's removal of a voter, which applies even without Config.Strict. It must be
// called before clients are served. The check only gives the client a prompt error; concurrent removals can all pass
// it, so the leader must enforce the same limit with replica.Config.CheckRemoval.
func (m *Manager) LimitRemovals(check func(remainingVoters int) error) { m.limitRemovals = check }

func (m *Manager) reject(request string, why error) error {
	m.cfg.Logger.Warn("rejecting "+request+" request", zap.Stringer("local-member-id", m.cfg.ID), zap.Error(why))
	return why
}
