package autopilot

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/ops/autopilot/control"
)

// steer takes the step that a survey calls for.
func (p *Pilot) steer(ctx context.Context, s *survey) error {
	p.reviewOrder(s)
	if s.self.Empty {
		return p.steerEmpty(ctx, s)
	}
	if p.leaveIfDue(s) {
		p.hurry = true
		return nil
	}
	if p.member == nil {
		return p.steerHalted(ctx, s)
	}
	p.record.Address = cmp.Or(s.self.Address, p.record.Address)
	p.record.Member, p.record.Cluster = s.self.Member, s.self.Cluster
	if p.record.Closed && s.mayOpen() {
		p.cfg.Logger.Info("autopilot: the cluster is open to clients", zap.Stringer("cluster-id", s.self.Cluster))
		p.record.Closed, s.self.Closed = false, false
		p.closed.Store(false)
	}
	p.saveRecord()
	kept := p.disk.kept() // A repair adds to them, and an operator removes them.
	p.publish(func(st *status) { st.Kept = kept })
	if p.cfg.RestartOnMove && s.self.Address != "" && s.self.Address != p.startedAt {
		p.cfg.Logger.Info("autopilot: restarting the member to advertise its address", zap.String("address", s.self.Address))
		p.stopMember()
		p.hurry = true
		return nil
	}
	p.dialMoved(s)
	if !s.self.hasLeader() {
		return p.steerLeaderless(ctx, s)
	}
	p.steerMember(ctx, s)
	return nil
}

// steerEmpty makes an empty peer join a cluster if there is one.
func (p *Pilot) steerEmpty(ctx context.Context, s *survey) error {
	if s.self.Address == "" {
		p.publish(func(st *status) { st.Wants = 0 })
		reason := fmt.Sprintf("%s (--listen-peer-urls is %s)%s", notListed, p.cfg.Listening, s.hintForUnlisted())
		p.report(control.Waiting, reason)
		return nil
	}
	if inviter := s.invitation(); inviter != nil {
		return p.join(ctx, s, inviter)
	}
	if len(s.statuses(func(st *status) bool { return st.AskerRemoved })) > 0 {
		p.publish(func(st *status) { st.Run = base.MemberID(p.cfg.NewID()) }) // A removed ID cannot be added again.
	}
	target, conflict := s.chooseCluster()
	wants := base.ClusterID(0)
	if target != nil {
		wants = target.Cluster
	}
	p.publish(func(st *status) { st.Wants = wants })
	switch {
	case conflict != "":
		p.report(control.Waiting, conflict)
	case target == nil:
		return p.steerLeaderless(ctx, s)
	default:
		p.hurry = p.timers.held("joining", wants) < retryPause
		p.report(control.Waiting, s.whyNotAdded(target))
	}
	return nil
}

// hintForUnlisted explains why the first listed URL that fails in an unusual way does so, because that is probably why
// this peer does not find itself.
func (s *survey) hintForUnlisted() string {
	for _, r := range s.listed() {
		if r.state == control.Foreign || strings.Contains(r.problem, "(") {
			return fmt.Sprintf("; %s %s", address(r.url), r.problem)
		}
	}
	return ""
}

// whyNotAdded explains what an empty peer is waiting for, given a member of the cluster that it wants to join.
func (s *survey) whyNotAdded(target *status) string {
	asked := fmt.Sprintf("this peer is empty and has asked to join cluster %s", target.Cluster)
	leader, _ := target.member(target.Leader)
	switch {
	case target.Leader != target.Member:
		return fmt.Sprintf("%s, but the leader, %s, cannot be reached or does not run Keelson with --peers",
			asked, titleOf(leader))
	case !slices.Contains(target.List, s.self.Address):
		return fmt.Sprintf("%s, but it is not in the --peers of the leader, %s", asked, target.title())
	case target.Reason != "":
		return fmt.Sprintf("%s; the leader reports: %s", asked, target.Reason)
	}
	return asked
}

// join starts this peer as a learner of the cluster that has added it.
func (p *Pilot) join(ctx context.Context, s *survey, inviter *status) error {
	rec := record{Closed: !s.isOpen(inviter), Former: inviter.Former, Address: s.self.Address}
	rec.Ancestors = newAncestry(inviter.Ancestors)
	if err := p.disk.prepare(rec); err != nil {
		p.report(control.Waiting, "this peer cannot join, because it cannot write to its data directory: "+err.Error())
		return nil
	}
	p.saved = rec
	p.useRecord(rec)
	p.count(Join)
	p.cfg.Logger.Info("autopilot: joining the cluster as a learner",
		zap.Stringer("cluster-id", inviter.Cluster), zap.Stringer("local-member-id", s.self.Run))
	p.report(control.Joining, catchingUp)
	p.hurry = true
	return p.startMember(ctx, &bootstrap.Plan{
		MemberID: s.self.Run, ClusterID: inviter.Cluster, Members: inviter.Members,
		FirstRevision: inviter.FirstRevision, Origin: base.Origin{Joined: &inviter.Lineage}, Joining: true,
	})
}

const catchingUp = "this member is a learner, and becomes a voter once it has caught up"

// leaveIfDue sets this peer's files aside if a reason to do so has lasted, and reports whether the member was stopped.
func (p *Pilot) leaveIfDue(s *survey) bool {
	why := s.reasonToLeave(p.halt)
	isBlank := false
	mayBeBlank := s.self.Member != 0 && s.self.Applied == 0 && (p.halt == nil || p.halt.is(Removed))
	if why == nil && mayBeBlank && len(s.fellows((*status).hasLeader)) == 0 {
		// A member that was created just before its cluster died must not count as a disk with data.
		why, isBlank = &departure{why: "this member has not received any data"}, true
	}
	if why == nil || p.timers.held("leave", why.why) < settleTime || p.cfg.Clock.Now().Before(p.leaveAt) {
		return false
	}
	now := p.cfg.Clock.Now()
	p.leaveAt = now.Add(retryPause)
	if isBlank && !p.disk.isBlank() {
		return false
	}
	if why.damaged {
		if err := p.disk.checkDamageLimit(now); err != nil {
			p.halt = &Halt{Kind: Unusable, Err: fmt.Errorf("%s, and %w", why.why, err)}
			return false
		}
	}
	p.stopMember()
	kept, err := p.disk.setAside(*why, now)
	if err != nil {
		p.cfg.Logger.Error("autopilot: cannot set the member's files aside", zap.String("reason", why.why), zap.Error(err))
		p.halt = &Halt{Kind: p.halt.kindOr(Unusable), Err: fmt.Errorf("%s, but its files cannot be moved: %w", why.why, err)}
		return true
	}
	p.leaveAt = now
	p.count(SetAside)
	p.cfg.Logger.Warn("autopilot: "+why.why+", so it joins again as a new member", zap.String("old-files", kept))
	return true
}

func (h *Halt) kindOr(other HaltKind) HaltKind {
	if h == nil {
		return other
	}
	return h.Kind
}

// steerHalted handles a peer whose member cannot run.
func (p *Pilot) steerHalted(ctx context.Context, s *survey) error {
	if s.mayResume(p.halt) {
		p.cfg.Logger.Info("autopilot: starting the member again, because the reason to stop it is gone")
		p.halt, p.hurry = nil, true
		return nil
	}
	if len(s.liveClusters()) == 0 && s.self.Member != 0 {
		return p.steerLeaderless(ctx, s)
	}
	if p.halt.is(Damaged) && len(s.fellows((*status).hasLeader)) > 0 && p.timers.held("repair") >= retryPause {
		p.halt = nil // The next round starts the member, which asks the leader for a repair.
		p.timers.begin(p.cfg.Clock.Now())
		return nil
	}
	p.report(control.Waiting, p.whyHalted(s))
	return nil
}

func (p *Pilot) whyHalted(s *survey) string {
	switch why := s.reasonToLeave(p.halt); {
	case why != nil && p.cfg.Clock.Now().After(p.leaveAt):
		return why.why + "; it will set its files aside and join again"
	case p.halt == nil:
		return "this member is starting"
	case p.halt.is(Removed) && s.self.Address == "":
		return "this member was removed from its cluster, and is not in --peers. It can be shut down"
	}
	return fmt.Sprintf("this member cannot run: %v. If it should join as a new member, move %s away",
		p.halt, p.cfg.Dirs.Member)
}

// dialMoved connects raft to members at the addresses where they respond. That needs no quorum, so it also works when
// all addresses have changed, and for a member that has not yet learned who its leader is.
func (p *Pilot) dialMoved(s *survey) {
	detours := map[base.MemberID]bool{}
	for _, st := range s.fellows(func(st *status) bool { return st.Running && st.Member != s.self.Member }) {
		m, _ := s.self.member(st.Member)
		m.ID = st.Member
		if at := s.place(m); at.detour != "" {
			detours[m.ID] = true
			p.member.Dial(m.ID, []string{at.detour}) // An applied change may have reset the URL.
		}
	}
	for _, id := range slices.Sorted(maps.Keys(p.detours)) {
		if m, ok := s.self.member(id); ok && !detours[id] {
			p.member.Dial(id, m.PeerURLs)
		}
	}
	p.detours = detours
}

// steerMember handles a member that has a leader.
func (p *Pilot) steerMember(ctx context.Context, s *survey) {
	note, tolerance := "", 0
	if s.self.Leader == s.self.Member && s.self.Ready {
		note, tolerance = p.lead(ctx, s)
	}
	leaders := s.fellows(func(st *status) bool { return st.Member == s.self.Leader && st != s.self })
	if len(leaders) > 0 {
		tolerance = leaders[0].Tolerance
	}
	p.publish(func(st *status) { st.Tolerance, st.Report, st.Backups = tolerance, nil, p.backups.unknown() })
	note = cmp.Or(note, s.stranger())
	// A copy of this data directory publishes its own name and client URLs when it starts, and they outlast the copy.
	if s.self.Ready && len(s.statuses(s.isTwin)) == 0 && p.timers.held("no twin") >= settleTime {
		if err := p.member.Reclaim(ctx); err != nil {
			note = cmp.Or(note, "this member cannot publish its name and client URLs: "+err.Error())
		}
	}
	p.hurry = p.hurry || s.self.Closed && p.timers.held("closed") < retryPause
	switch {
	case !s.self.isVoter(s.self.Member):
		p.report(control.Joining, catchingUp)
	case s.self.Closed:
		missing := s.seatsWithoutVoter()
		for i := range missing {
			missing[i] = address(missing[i])
		}
		reason := "the new cluster opens once every peer is a voter; still missing: " + strings.Join(missing, ", ")
		if note != "" {
			reason += "; " + note
		}
		p.report(control.Waiting, reason)
	case !s.self.Ready:
		p.report(control.Waiting, cmp.Or(s.self.Problem, "this member is catching up"))
	case !p.member.Info().Admits:
		p.hurry = p.timers.held("not admitting") < settleTime
		p.report(control.Waiting, cmp.Or(s.self.Problem, "this member is about to let clients in"))
	default:
		p.report(control.Serving, cmp.Or(s.self.Problem, note))
	}
}

// lead makes the next change to the membership. It returns what stands in the way of one, and the failure tolerance.
func (p *Pilot) lead(ctx context.Context, s *survey) (obstacle string, tolerance int) {
	progress, leads := p.member.Progress(ctx)
	if !leads {
		return "", 0
	}
	caughtUp := p.horizon.advance(p.cfg.Clock.Now(), progress.Term, progress.Members[s.self.Member].Match)
	r := &roster{survey: s, timers: &p.timers, maxLearners: p.cfg.MaxLearners}
	for _, m := range s.self.Members {
		state := progress.Members[m.ID]
		e := rosterEntry{Member: m, placement: s.place(m)}
		e.healthy = state.RecentActive && !state.Snapshot && !state.Impaired
		if !state.RecentActive {
			e.silent = p.timers.held("silent", progress.Term, m.ID)
		}
		if m.IsLearner && e.healthy && e.status != nil && e.status.Ready && state.Match >= caughtUp {
			// A closed cluster has no clients whom a slow voter could delay.
			e.ready = p.timers.held("caught up", progress.Term, m.ID) >= settleTime || s.self.Closed
		}
		r.members = append(r.members, e)
	}
	if s.self.List == nil {
		return "", r.tolerance()
	}
	change, obstacle := r.nextChange()
	if change == nil {
		return obstacle, r.tolerance()
	}
	fields := []zap.Field{
		zap.String("name", change.Member.Name), zap.Stringer("member-id", change.Member.ID),
		zap.Strings("peer-urls", change.Member.PeerURLs),
	}
	if err := p.member.Apply(ctx, progress.Term, s.self.Members, *change); err != nil {
		return fmt.Sprintf("the step %s for %s has failed, and will be repeated: %v",
			change.Action, titleOf(change.Member), err), r.tolerance()
	}
	p.count(change.Action)
	p.cfg.Logger.Info(
		fmt.Sprintf("autopilot: "+changeTexts[change.Action]+", because %s", titleOf(change.Member), change.why),
		fields...)
	p.hurry = true
	return "", r.tolerance()
}

// changeTexts holds the log line of each of the leader's steps, with a placeholder for the member.
var changeTexts = map[Action]string{
	AddLearner: "added %s as a learner",
	Promote:    "promoted %s to a voter",
	Remove:     "removed member %s",
	Move:       "changed the peer URL of %s",
	HandOver:   "handed the leadership to %s",
}
