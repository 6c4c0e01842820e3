package autopilot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/ops/restore"
	"keelson/internal/state/membership"
)

const (
	// reportDelay is how long a cluster must have been without a quorum before the survivors read their disks.
	reportDelay = 3 * time.Second
	// pickupTime is how long an order waits for its founder to take it over, or for a silent peer to respond again.
	pickupTime = 30 * time.Second
	// A peer that finds another one founding looks again up to claimAttempts times, in case that one backs off.
	claimAttempts = 8
)

// order is a decision to create a cluster. Its data comes from the snapshot or the backup if one of them is set.
// Otherwise a recovery uses the founder's disk, and a bootstrap has no data.
type order struct {
	request
	action   Action // Bootstrap, Restore or Recover
	backup   *backupSource
	snapshot *restore.Snapshot // owned by the order
	// awaitQuiet means that the order waits until the repository shows that no cluster writes to it any more.
	awaitQuiet bool
	// unlessProtected, if not nil, is a later restore point. The order fails if authentication is enabled there, because
	// its sender has proven nothing, and could read protected keys by restoring them with earlier users.
	unlessProtected *backup.Point
	given           time.Time
}

type backupSource struct {
	repository *backup.Repository
	point      backup.Point
}

// submission passes an order from a command to the loop.
type submission struct {
	order  *order
	result chan *control.Error // buffered
}

// accept takes over an order, unless another one is in progress.
func (p *Pilot) accept(o *order) *control.Error {
	if p.order != nil {
		return rejected("an earlier command is still creating cluster %s; see etcdctl cluster status", p.order.Cluster)
	}
	p.hold(o)
	return nil
}

// hold makes an order the current one, and publishes it.
func (p *Pilot) hold(o *order) {
	o.given = p.cfg.Clock.Now()
	p.order = o
	published := o.request
	p.publish(func(st *status) { st.Order, st.Reason = &published, "a new cluster has been ordered" })
}

// dropOrder ends the current order, if there is one. The error is nil if the order has not failed.
func (p *Pilot) dropOrder(err error) {
	o := p.order
	if o == nil {
		return
	}
	p.order = nil
	if o.snapshot != nil {
		p.discard(o.snapshot)
	}
	if err != nil {
		p.cfg.Logger.Error("autopilot: no cluster was created", zap.String("action", string(o.action)), zap.Error(err))
		p.retryAt = p.cfg.Clock.Now().Add(retryPause)
	}
	p.publish(func(st *status) {
		st.Order, st.Founding = nil, false
		if err != nil {
			st.Failure = failure{o.Cluster, err.Error()}
		}
	})
}

// discard removes an uploaded snapshot, so that another one can be received.
func (p *Pilot) discard(s *restore.Snapshot) {
	if err := s.Close(); err != nil {
		p.cfg.Logger.Warn("autopilot: cannot remove an uploaded snapshot", zap.Error(err))
	}
	<-p.uploading
}

// reviewOrder ends an order that has lapsed, or that its founder has taken over.
func (p *Pilot) reviewOrder(s *survey) {
	o := p.order
	if o == nil {
		return
	}
	if o.Founder == s.self.Run {
		err := s.stillAllows(o)
		if err != nil && (!s.mayRespondSoon(err) || p.timers.held("order is blocked") >= pickupTime) {
			p.dropOrder(err)
		}
		return
	}
	taken := s.statuses(func(st *status) bool {
		holds := st.Order != nil && st.Order.Cluster == o.Cluster
		return st.Run == o.Founder && (holds || st.Cluster == o.Cluster || st.Failure.Order == o.Cluster)
	})
	switch {
	case len(taken) > 0:
		p.dropOrder(nil)
	case p.cfg.Clock.Now().Sub(o.given) > pickupTime:
		p.dropOrder(errors.New("the chosen member has not begun the recovery; see its log, and repeat the command"))
	}
}

// mayRespondSoon reports whether an error of stillAllows may be due to a single lost response.
func (s *survey) mayRespondSoon(err error) bool {
	obstacle, ok := errors.AsType[*control.Error](err)
	return ok && obstacle.Kind == control.NotYet && slices.ContainsFunc(s.listed(), isSilent)
}

// confirm returns a new survey that still allows an order. It asks again for a while if a peer does not respond, so
// that one lost response does not undo a long restore.
func (p *Pilot) confirm(ctx context.Context, o *order) (*survey, error) {
	began := p.cfg.Clock.Now()
	for {
		s := p.survey(ctx)
		err := s.stillAllows(o)
		if err == nil || !s.mayRespondSoon(err) || p.cfg.Clock.Now().Sub(began) >= pickupTime {
			return s, err
		}
		if !p.life.Sleep(ctx, roundPause) {
			return s, err
		}
	}
}

// stillAllows returns an error if the peers are no longer as they were when an order was given.
func (s *survey) stillAllows(o *order) error {
	if _, err := s.survivors(); err != nil {
		return err
	}
	if s.basis() != o.Basis {
		return errors.New("a peer has restarted, or its data has changed")
	}
	return nil
}

// steerLeaderless handles a peer that has no leader. It creates a cluster if a person or the policy says so.
func (p *Pilot) steerLeaderless(ctx context.Context, s *survey) error {
	p.publish(func(st *status) { st.Tolerance = 0 })
	var backups *backupView
	if s.self.Empty || p.timers.held("no leader") >= reportDelay {
		backups = p.backups.current()
	}
	if backups != nil {
		p.publish(func(st *status) { st.Backups, st.BackupRevision = backups.summary(), backups.latest.Revision })
	}
	survivors, obstacle := s.survivors()
	founders := s.statuses(func(st *status) bool { return st.Founding })
	switch {
	case len(founders) > 0:
		if p.order != nil && p.order.Founder == s.self.Run {
			p.dropOrder(fmt.Errorf("%s is already creating a cluster", founders[0].title()))
		}
		p.hurry = p.timers.held("founding") < retryPause
		p.report(control.Waiting, founders[0].title()+" is creating the new cluster")
		return nil
	case obstacle != nil:
		p.publish(func(st *status) { st.Report = nil })
		p.report(control.Waiting, p.whyNoLeader(s, obstacle))
		return nil
	}
	stable := p.timers.held("basis", s.basis())
	if stable == 0 {
		p.publish(func(st *status) { st.Report = nil })
	}
	if !s.self.Empty && stable >= reportDelay {
		p.examine(ctx, s)
	}
	if p.backups != nil && backups == nil {
		backups = p.backups.current()
	}
	p.pickUpOrder(s)
	if p.order == nil {
		o := outlook{s, survivors, p.cfg.Policy, backups, stable, p.cfg.Clock.Now()}
		if reason := p.orderAutomatically(&o); reason != "" {
			p.report(control.Waiting, cmp.Or(p.whyUnrecoverable(&o), reason))
			return nil
		}
	}
	return p.advanceOrder(ctx, s, backups)
}

// whyNoLeader turns the obstacle to a new cluster into this peer's reason for waiting.
func (p *Pilot) whyNoLeader(s *survey, obstacle *control.Error) string {
	switch {
	case p.halt != nil:
		return p.whyHalted(s)
	case obstacle.Kind != control.NotNeeded:
		return obstacle.Message
	}
	if why := s.reasonToLeave(nil); why != nil {
		return why.why + "; it will set its files aside and join again"
	}
	return cmp.Or(s.stranger(), s.forgotten(), "the cluster has a leader, but this member has not heard from it")
}

// whyUnrecoverable returns why this peer's member cannot run, if no recovery is possible either. Nothing will then
// happen until a person deals with these files. Otherwise it returns "".
func (p *Pilot) whyUnrecoverable(o *outlook) string {
	if p.halt == nil {
		return ""
	}
	_, err := planRecovery(o.survivors, nil, o.now)
	if p.examineErr != nil || err != nil && err.Kind == control.Rejected {
		return p.whyHalted(o.survey)
	}
	return ""
}

// examine publishes the report on this survivor's data. Without a leader the data does not change, so it is read only
// once, unless the member was still writing a checkpoint and so appeared damaged.
func (p *Pilot) examine(ctx context.Context, s *survey) {
	now := p.cfg.Clock.Now()
	if r := s.self.Report; r != nil && (r.Data == lostquorum.Whole || p.member == nil || now.Before(p.examineAt)) {
		return
	}
	if s.self.Report == nil && p.examineErr != nil && now.Before(p.examineAt) {
		return
	}
	p.examineAt = now.Add(retryPause)
	p.examineErr = p.withSurvivor(ctx, func(survivor *lostquorum.Survivor) error {
		report := survivor.Report
		p.publish(func(st *status) { st.Report, st.Unreadable = &report, "" })
		return nil
	})
	if p.examineErr == nil || ctx.Err() != nil {
		return
	}
	p.cfg.Logger.Error("autopilot: cannot examine this member's data for a recovery", zap.Error(p.examineErr))
	p.publish(func(st *status) { st.Unreadable = p.examineErr.Error() })
}

// withSurvivor reads this member's data without changing it.
func (p *Pilot) withSurvivor(ctx context.Context, use func(*lostquorum.Survivor) error) error {
	return p.cfg.Guard.Do("read a survivor's data", func() error {
		keys, err := p.cfg.Unlock(ctx, p.cfg.Dirs)
		if err != nil {
			return err
		}
		src := lostquorum.Source{FS: p.cfg.FS, Dirs: p.cfg.Dirs, Keys: keys, Clock: p.cfg.Clock}
		survivor, err := lostquorum.Read(ctx, src)
		if err != nil {
			return err
		}
		return errors.Join(use(survivor), survivor.Close())
	})
}

// pickUpOrder takes over an order that another listed peer has received for this one.
func (p *Pilot) pickUpOrder(s *survey) {
	for _, r := range s.listed() {
		req := r.status.Order
		if p.order != nil || req == nil || req.Founder != s.self.Run || s.self.Empty {
			continue
		}
		if req.Basis == s.basis() && req.Cluster != s.self.Failure.Order {
			p.hold(&order{action: Recover, request: *req})
		}
	}
}

// orderAutomatically accepts the order that the policy calls for, if this peer is its founder. Otherwise it returns why
// this peer waits.
func (p *Pilot) orderAutomatically(o *outlook) string {
	due, reason := o.automatic()
	if due == nil {
		return reason
	}
	founder := o.statuses(func(st *status) bool { return st.Run == due.Founder })[0]
	switch {
	case founder.Failure.Text != "" && (founder != o.self || o.now.Before(p.retryAt)):
		return fmt.Sprintf(
			"%s has failed to create the new cluster, and will try again: %s",
			founder.title(),
			founder.Failure.Text,
		)
	case founder != o.self:
		return fmt.Sprintf("%s is due to create the new cluster, if its flags allow that too", founder.title())
	}
	due.Cluster, due.Basis = base.ClusterID(p.cfg.NewID()), o.basis()
	p.hold(due)
	return ""
}

// advanceOrder carries out the current order, unless it has to wait.
func (p *Pilot) advanceOrder(ctx context.Context, s *survey, backups *backupView) error {
	o := p.order
	if o.Founder != s.self.Run {
		p.hurry = true
		p.report(control.Waiting, "a recovery was ordered, and the member with the newest data is about to begin it")
		return nil
	}
	if o.awaitQuiet {
		quiet, err := checkQuiet(backups, p.cfg.Clock.Now().Sub(o.given))
		if err != nil {
			p.dropOrder(err)
			return nil
		}
		if !quiet {
			p.report(control.Waiting, fmt.Sprintf("making sure that no running cluster writes to the backups, "+
				"which takes up to %v", aliveTime))
			return nil
		}
	}
	p.hurry = true
	plan, err := p.found(ctx, o)
	if err != nil {
		p.dropOrder(err)
		return nil
	}
	p.count(o.action)
	// The order stays published until the member runs, so that the peers always see one of the two.
	defer p.dropOrder(nil)
	p.halt = nil
	p.publish(func(st *status) { st.Report, st.Failure, st.Kept = nil, failure{}, p.disk.kept() })
	p.report(control.Creating, p.cfg.Name+" is starting as the first member")
	return p.startMember(ctx, plan)
}

// checkQuiet reports whether the repository has been unchanged for long enough. It fails if the repository changes
// while an order has been waiting for it.
func checkQuiet(b *backupView, waited time.Duration) (bool, error) {
	switch {
	case b.err != nil:
		return false, errors.New(b.problem())
	case b.catalog == nil:
		return false, nil
	case b.changed && b.quiet+2*backupPause < waited:
		return false, fmt.Errorf("a running cluster still writes to %s. Stop that cluster first; "+
			"to make a copy of it, use `etcdutl backup restore` and another --backup-url", b.repository)
	}
	return b.quiet >= aliveTime, nil
}

// found prepares this peer's disk as the only member of a new, closed cluster. It returns the plan for the member's
// startup, which is nil if the files exist already.
func (p *Pilot) found(ctx context.Context, o *order) (*bootstrap.Plan, error) {
	p.publish(func(st *status) { st.Founding = true })
	if err := p.claim(ctx, o); err != nil {
		return nil, err
	}
	self := p.self()
	first := membership.Member{ID: base.MemberID(p.cfg.NewID()), Name: p.cfg.Name, PeerURLs: self.URLs}
	plan := bootstrap.Plan{MemberID: first.ID, ClusterID: o.Cluster, Members: []membership.Member{first}}
	rec := record{Closed: true, Former: o.Former, Ancestors: newAncestry(o.Ancestors), Address: self.Address}
	log := p.cfg.Logger.With(zap.Stringer("cluster-id", o.Cluster))
	if o.action == Bootstrap {
		log.Info("autopilot: creating a new, empty cluster")
		plan.FirstRevision, plan.Origin = 1, base.Origin{Reason: base.ReasonBootstrap}
		if err := p.disk.prepare(rec); err != nil {
			return nil, err
		}
		p.saved = rec
		p.useRecord(rec)
		return &plan, nil
	}

	log.Warn("autopilot: creating a new cluster from " + o.source() + "; writes that are missing there are lost")
	p.stopMember()
	p.report(control.Creating, fmt.Sprintf("%s is creating a new cluster from %s", p.cfg.Name, o.source()))
	err := p.enterIdle(ctx)
	if err == nil {
		err = p.cfg.Guard.Do("build a new member", func() error { return p.build(ctx, o, plan) })
	}
	if err == nil {
		// The build may have taken minutes, in which a missing disk may have come back.
		_, err = p.confirm(ctx, o)
	}
	if err != nil {
		return nil, errors.Join(err, p.disk.discardBuilding())
	}
	if err := p.disk.install(rec, p.cfg.Clock.Now()); err != nil {
		p.halt = nil // The next round completes the installation or discards it, and starts whatever is there.
		return nil, err
	}
	p.saved = rec
	p.useRecord(rec)
	return nil, nil
}

// source describes the data of an order.
func (o *order) source() string {
	switch {
	case o.snapshot != nil:
		return "the uploaded snapshot"
	case o.backup != nil:
		return "the backup " + o.backup.point.String()
	case o.action == Recover:
		return "the newest surviving disk"
	}
	return "no keys"
}

// survey returns a survey outside of a round.
func (p *Pilot) survey(ctx context.Context) *survey {
	s := p.ask(ctx)
	s.markImpostors()
	return s
}

// claim makes sure that no other peer is founding. Each founder publishes its intention before it looks at the others,
// so of two founders at least one sees the other. The one that is later in the list backs off.
func (p *Pilot) claim(ctx context.Context, o *order) error {
	for attempt := 1; ; attempt++ {
		s, err := p.confirm(ctx, o)
		if err != nil {
			return err
		}
		rivals := s.statuses(func(st *status) bool { return st.Founding && st != s.self })
		if len(rivals) == 0 {
			return nil
		}
		yields := slices.Index(s.list, rivals[0].Address) < slices.Index(s.list, s.self.Address)
		if yields || attempt == claimAttempts || !p.life.Sleep(ctx, quickPause) {
			return fmt.Errorf("%s is already creating a cluster", rivals[0].title())
		}
	}
}

// build creates the files of the first member next to the current ones.
func (p *Pilot) build(ctx context.Context, o *order, plan bootstrap.Plan) error {
	now := p.cfg.Clock.Now()
	t := restore.Target{
		FS: p.cfg.FS, Clock: p.cfg.Clock, Logger: p.cfg.Logger, Dirs: p.disk.building(), Keys: p.cfg.NewKeys, Plan: plan,
		Start: func(revision int64) int64 { return max(o.MinRevision, backup.StartRevision(revision, now)) },
	}
	if err := p.disk.makeDir(t.Dirs.Member); err != nil {
		return err
	}
	switch {
	case o.snapshot != nil:
		t.Plan.Origin = base.Origin{Reason: base.ReasonSnapshotRestore}
		return restore.FromSnapshot(ctx, t, o.snapshot)
	case o.backup != nil:
		if err := p.checkUnprotected(ctx, o); err != nil {
			return err
		}
		point := o.backup.point
		t.Plan.Origin = base.Origin{
			Reason:         base.ReasonBackupRestore,
			Parent:         point.Generation,
			BranchRevision: point.Revision,
		}
		return restore.FromBackup(ctx, t, o.backup.repository, point)
	}
	return p.withSurvivor(ctx, func(survivor *lostquorum.Survivor) error {
		r := &survivor.Report
		if r.Data == lostquorum.Damaged || r.Term != o.Term || r.Index != o.Index {
			return errors.New("this member's data has changed since the recovery was planned")
		}
		content, _, err := survivor.Content(config.Version)
		if err != nil {
			return err
		}
		t.Plan.Origin = base.Origin{Reason: base.ReasonRecover, Parent: o.Parent, BranchRevision: r.Revision}
		return restore.FromContent(ctx, t, content)
	})
}

// checkUnprotected enforces order.unlessProtected.
func (p *Pilot) checkUnprotected(ctx context.Context, o *order) error {
	if o.unlessProtected == nil {
		return nil
	}
	const advice = "start the members with --auth-file and log in, pass --identity, or use `etcdutl backup restore`"
	temp := path.Join(p.disk.building().Member, "latest")
	state, err := o.backup.repository.Open(ctx, *o.unlessProtected, p.cfg.FS, temp)
	if err != nil {
		return fmt.Errorf("cannot tell whether the latest backup has authentication enabled: %w; %s", err, advice)
	}
	protected := state.Content.AuthEnabled()
	if err := state.Close(); err != nil || !protected {
		return err
	}
	return errors.New(
		"the latest backup has authentication enabled, so not everyone may restore an earlier one; " + advice,
	)
}
