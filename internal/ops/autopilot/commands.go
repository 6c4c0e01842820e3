package autopilot

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/ops/restore"
	surveys "keelson/internal/ops/survey"
)

const maxCommandBytes = 1 << 20

// CommandHandler returns the handler for control.Prefix on the client URLs. The given function returns the common name
// for the credentials.
func (p *Pilot) CommandHandler(commonName func(*http.Request) string) http.Handler {
	return control.Handler(commonName, p.command)
}

// Throttle returns the limit on guessing passwords, which all handlers of the process should share.
func (p *Pilot) Throttle() *control.Throttle { return p.throttle }

func invalid(format string, args ...any) *control.Error {
	return &control.Error{Kind: control.Invalid, Message: fmt.Sprintf(format, args...)}
}

func (p *Pilot) command(r *http.Request, c control.Credentials) (any, *control.Error) {
	ctx := r.Context()
	s, err := p.authorizedSurvey(ctx, c)
	if err != nil {
		return nil, err
	}
	switch r.URL.Path {
	case control.StatusPath:
		return s.describe(), nil
	case control.SurveyPath: // A running member serves this path itself.
		return surveys.Encode(&keelsonv1.SurveyResponse{Autopilot: asMessage(s.describe())})
	case control.InitPath:
		var req control.Init
		if err := decodeCommand(r, &req); err != nil {
			return nil, err
		}
		return p.initCluster(ctx, s, req)
	case control.SnapshotPath:
		return p.initFromSnapshot(ctx, s, r)
	case control.RecoverPath:
		var req control.Recover
		if err := decodeCommand(r, &req); err != nil {
			return nil, err
		}
		return p.recoverCluster(ctx, s, req)
	}
	return nil, invalid("this member does not know the command %q", r.URL.Path)
}

func decodeCommand(r *http.Request, v any) *control.Error {
	d := json.NewDecoder(io.LimitReader(r.Body, maxCommandBytes))
	d.DisallowUnknownFields() // An option that is ignored could turn a restore into an empty cluster.
	if err := d.Decode(v); err != nil {
		return invalid("the command cannot be decoded: %v", err)
	}
	return nil
}

// authorizedSurvey checks the credentials and then surveys the peers. A peer that has neither users nor a users file
// cannot check them, so it serves commands only if no other peer has authentication enabled.
func (p *Pilot) authorizedSurvey(ctx context.Context, c control.Credentials) (*survey, *control.Error) {
	self, m := p.selfAndMember()
	hasUsers := m != nil && self.Auth
	if hasUsers || p.cfg.IsRoot != nil {
		isRoot := func() bool { return p.cfg.IsRoot != nil && p.cfg.IsRoot(c) || hasUsers && m.IsRoot(c) }
		if !p.throttle.Check(ctx, c, isRoot) {
			return nil, denial(self, c)
		}
		return p.survey(ctx), nil
	}
	s := p.survey(ctx)
	if guarded := s.statuses(func(st *status) bool { return st.Auth }); len(guarded) > 0 {
		return nil, &control.Error{Kind: control.Elsewhere, Message: fmt.Sprintf(
			"the cluster has authentication enabled, and %s cannot check credentials; send the command to %s",
			self.Name, guarded[0].endpoint())}
	}
	return s, nil
}

// denial explains why credentials were not accepted.
func denial(self *status, c control.Credentials) *control.Error {
	message := "this command needs a user with the root role; pass --user or a client certificate"
	switch {
	case self.Misconfigured != "":
		message = fmt.Sprintf("%s cannot check credentials: %s", self.Name, self.Misconfigured)
	case c.User == "" && c.CommonName != "":
		message = fmt.Sprintf("the certificate names the user %q, who does not have the root role; "+
			"pass --user, or root's certificate", c.CommonName)
	case c.User != "":
		message = "the user name or the password is wrong, or that user does not have the root role"
	}
	return &control.Error{Kind: control.Denied, Message: message}
}

// checkAllEmpty returns an error unless a cluster may be created without giving up any data.
func (s *survey) checkAllEmpty() *control.Error {
	survivors, err := s.survivors()
	switch {
	case err != nil && err.Kind == control.NotYet && s.self.Address == "":
		return notYet("%s", s.self.Reason) // It says more about the likely mistake.
	case err != nil:
		return err
	case len(survivors) > 0:
		return rejected("%s has the data of cluster %s; to get that cluster back, run: etcdctl cluster recover",
			survivors[0].title(), survivors[0].Cluster)
	}
	return s.checkNoOrder()
}

func (s *survey) checkNoOrder() *control.Error {
	if busy := s.statuses(func(st *status) bool { return st.Order != nil }); len(busy) > 0 {
		return notYet("%s is already creating a cluster", busy[0].title())
	}
	return nil
}

// readBackups reads the repository for a command. The identity is the content of a restore key file, or nil. The result
// is nil if there is no repository.
func (p *Pilot) readBackups(ctx context.Context, identity []byte) (*backupView, *control.Error) {
	if p.backups == nil {
		return nil, nil
	}
	b := &backupView{repository: p.backups.repository, readable: p.backups.readable}
	if len(identity) > 0 {
		key, err := backup.ParseRestoreKey(identity)
		if err != nil {
			return nil, invalid("--identity: %v", err)
		}
		b.repository, b.readable = backup.NewRepository(p.cfg.Store, key), true
	}
	ctx, cancel := p.life.WithTimeout(ctx, backupTimeout)
	defer cancel()
	b.err = b.read(ctx, p.cfg.Clock.Now())
	return b, nil
}

func (p *Pilot) initCluster(ctx context.Context, s *survey, req control.Init) (*control.Accepted, *control.Error) {
	if err := s.checkAllEmpty(); err != nil {
		return nil, err
	}
	b, err := p.readBackups(ctx, req.Identity)
	if err != nil {
		return nil, err
	}
	if err := s.checkBackups(b); err != nil {
		return nil, err
	}
	if req.FromBackup != "" || !req.At.IsZero() {
		return p.initFromBackup(ctx, s, b, req)
	}
	if b.exist() {
		return nil, rejected("%s holds backups, so this may not be a new cluster. To get the data back, add --from-backup; "+
			"for a new cluster, start the members with another --backup-url", b.repository)
	}
	var warnings []string
	for _, st := range s.statuses(func(st *status) bool { return len(st.Kept) > 0 }) {
		warnings = append(warnings, fmt.Sprintf("%s has earlier data in %s, which is not used", st.title(), st.Kept[0]))
	}
	return p.submit(ctx, s, &order{action: Bootstrap}, warnings)
}

func (p *Pilot) initFromBackup(
	ctx context.Context,
	s *survey,
	b *backupView,
	req control.Init,
) (*control.Accepted, *control.Error) {
	switch {
	case b == nil:
		return nil, rejected("%s has no --backup-url; start the members with the URL of the backups", s.self.Name)
	case !b.readable:
		return nil, rejected("%v", backup.ErrKeyNeeded)
	}
	selector, err := backup.ParseSelector(cmp.Or(req.FromBackup, "latest"))
	if err != nil {
		return nil, invalid("%v", err)
	}
	if selector.Revision != 0 && !req.At.IsZero() {
		return nil, invalid("give either a revision or a time, but not both")
	}
	selector.Time = req.At
	now := p.cfg.Clock.Now()
	found, err := b.repository.Resolve(ctx, b.catalog, selector, now)
	if err != nil {
		return nil, rejected("%v", err)
	}
	o := &order{action: Restore, backup: &backupSource{b.repository, found.Point}, awaitQuiet: true}
	o.MinRevision, o.Ancestors = b.catalog.StartRevision(now), b.ancestry(found.Generation)
	if newest := b.newest(); p.cfg.IsRoot == nil && len(req.Identity) == 0 && newest != found.Point {
		o.unlessProtected = &newest
	}
	accepted, failure := p.submit(ctx, s, o, found.Warnings)
	if failure == nil {
		accepted.Source += " of " + found.Time.String()
	}
	return accepted, failure
}

func (p *Pilot) initFromSnapshot(ctx context.Context, s *survey, r *http.Request) (*control.Accepted, *control.Error) {
	if err := s.checkAllEmpty(); err != nil {
		return nil, err
	}
	if r.ContentLength <= 0 {
		return nil, invalid("the request must hold a snapshot and state its length")
	}
	b, failure := p.readBackups(ctx, nil)
	if failure != nil {
		return nil, failure
	}
	if err := s.checkBackups(b); err != nil {
		return nil, err
	}
	o := &order{action: Restore}
	var warnings []string
	if b.exist() {
		o.awaitQuiet, o.MinRevision = true, b.catalog.StartRevision(p.cfg.Clock.Now())
		warnings = append(warnings, fmt.Sprintf("%s holds backups that may be newer than the snapshot. "+
			"While they are there, a restore must name its generation and is never automatic", b.repository))
	}
	select {
	case p.uploading <- struct{}{}:
	default:
		return nil, rejected("another snapshot is being uploaded to %s", s.self.Name)
	}
	err := p.disk.makeDir(p.cfg.Dirs.Data)
	if err == nil {
		o.snapshot, err = restore.Receive(ctx, p.cfg.FS, p.disk.uploadFile(), r.Body, r.ContentLength)
	}
	if err != nil {
		<-p.uploading
		return nil, rejected("the snapshot cannot be used: %v", err)
	}
	accepted, failure := p.submit(ctx, s, o, warnings)
	if failure != nil {
		p.discard(o.snapshot)
	}
	return accepted, failure
}

func (p *Pilot) recoverCluster(ctx context.Context, s *survey, req control.Recover) (*control.Plan, *control.Error) {
	survivors, err := s.survivors()
	switch {
	case err != nil && err.Kind == control.NotYet && slices.ContainsFunc(s.listed(), isSilent):
		return nil, notYet("%s. If that machine is gone for good, start an empty one at its address, "+
			"or change --peers on the others so that it lists 1, 3, 5 or 7 running machines", err.Message)
	case err != nil:
		return nil, err
	case len(survivors) == 0:
		return nil, rejected("%s, so there is no disk to recover from. "+
			"Run etcdctl cluster init with --from-backup or --from-snapshot", emptyPeers(len(s.list), len(s.list)))
	}
	if err := s.checkNoOrder(); err != nil {
		return nil, err
	}
	if _, err := planRecovery(survivors, nil, p.cfg.Clock.Now()); err != nil {
		return nil, err // The repository need not be read while the survivors are still examining their data.
	}
	b, err := p.readBackups(ctx, req.Identity)
	if err != nil {
		return nil, err
	}
	b = b.within(ctx, survivors[0].Lineage.ID, p.cfg.Clock.Now())
	o, result, err := s.proposeRecovery(survivors, b, req.IgnoreBackups, p.cfg.Clock.Now())
	switch {
	case err != nil:
		return nil, err
	case req.Confirm == "":
		return result, nil
	case req.Confirm != result.Token:
		return nil, rejected("the plan is out of date, because a peer or the backups have changed; repeat the command")
	}
	result.Accepted, err = p.submit(ctx, s, o, nil)
	return result, err
}

func isSilent(r response) bool { return r.state == control.Silent }

// proposeRecovery returns the order for a recovery that a person has asked for, and its description. Backups that may
// be newer but cannot be used are an error unless they are to be ignored. Whatever else would keep an automatic
// recovery waiting becomes a warning.
func (s *survey) proposeRecovery(
	survivors []*status,
	b *backupView,
	ignoreBackups bool,
	now time.Time,
) (*order, *control.Plan, *control.Error) {
	plan, err := planRecovery(survivors, b, now)
	if err != nil {
		return nil, nil, err
	}
	var warnings []string
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	doubt := b.doubtAbout(plan)
	if err := s.checkBackups(b); err != nil {
		if err.Kind == control.NotYet && !ignoreBackups {
			return nil, nil, err
		}
		doubt = err.Message
	}
	if b != nil && b.shared {
		warn("%s also has backups of other generations, such as a drill's. They were not considered.", b.repository)
	}
	switch {
	case doubt != "" && !ignoreBackups:
		return nil, nil, rejected("%s. To recover from the surviving disks anyway, add --ignore-backups", doubt)
	case doubt != "":
		warn("The backups are ignored: %s.", doubt)
	case plan.Backup != nil && ignoreBackups:
		warn("The backups are ignored, although they reach revision %s.", humanize.Comma(plan.Backup.Revision))
	}
	if plan.Backup != nil && ignoreBackups {
		start := plan.NewRevision
		plan, err = planRecovery(survivors, nil, now)
		if err != nil {
			return nil, nil, err
		}
		plan.NewRevision = start
	}
	if slices.ContainsFunc(survivors, isReplaced) {
		warn("The surviving disks belong to a cluster that was replaced. All writes to its replacement are lost.")
	}
	for _, st := range s.statuses(isUnusable) {
		warn("%s has files that are missing or damaged, and may hold later writes: %s.", st.Name, st.Report.Damage)
	}
	for _, st := range s.statuses(func(st *status) bool { return len(st.Kept) > 0 }) {
		warn("The files that %s has set aside, in %s, were not considered. To use them, stop that member and move them back.",
			st.Name, strings.Join(st.Kept, " and "))
	}
	if missing := s.unaccounted(plan); len(missing) > 0 {
		warn("The disks of these voters are unaccounted for: %s. Make sure that they are gone for good. "+
			"If they still run somewhere, there will be two clusters.", strings.Join(missing, ", "))
	}
	if len(plan.Differ) > 0 {
		warn("The data of %s differs from the other survivors', and is not used.", strings.Join(plan.Differ, ", "))
	}
	o := recoveryOrder(plan, survivors, b)
	if o.backup != nil {
		o.Founder = s.self.Run // The restore key never leaves the peer that received it.
	}
	token := sha256.Sum256(fmt.Appendln(nil, s.basis(), o.Founder, o.Term, o.Index, o.source(), len(warnings)))
	return o, &control.Plan{
		Loss: plan.MayBeLost(),
		Steps: fmt.Sprintf("A new cluster is created from %s, and the other peers join it. "+
			"The revision jumps ahead and older revisions count as compacted, so clients must reload their data. "+
			"The old files are kept in the data directories.", recoverySource(o, plan.Survivor.Name)),
		Warnings: warnings,
		Token:    fmt.Sprintf("%.16x", token),
	}, nil
}

// doubtAbout returns why the backups may be newer than the data that a plan can use, or "" if they are not.
func (b *backupView) doubtAbout(plan *lostquorum.Plan) string {
	switch {
	case !b.exist():
		return ""
	case b.latestErr != nil:
		return fmt.Sprintf("the backups may be newer than the surviving data, but the latest one cannot be determined: "+
			"%v", b.latestErr)
	case b.latest.Generation == plan.Lineage.Parent && b.latest.Revision <= plan.Lineage.BranchRevision:
		return "" // The survivors' cluster began with that data, and has made no backup yet.
	case b.latest.Generation != plan.Lineage.ID && slices.Contains(b.ancestry(b.latest.Generation), plan.Lineage.ID):
		return fmt.Sprintf("the latest backup, %s, is from a cluster that replaced the surviving disks; to restore it, "+
			"move their data directories away and run etcdctl cluster init --from-backup", b.latest.Point)
	case b.latest.Generation != plan.Lineage.ID:
		return fmt.Sprintf("the surviving disks belong to generation %s, which began at %s, but the latest backup is "+
			"%s of %s; each may have writes that the other lacks",
			plan.Lineage.ID, backup.FormatTime(plan.Lineage.Began), b.latest.Point, b.latest.Time)
	case plan.Backup != nil && !b.readable:
		return fmt.Sprintf("the backups reach revision %s and are newer than the surviving data, but they are encrypted; "+
			"pass --identity to use them", humanize.Comma(plan.Backup.Revision))
	}
	return ""
}

func recoverySource(o *order, survivor string) string {
	if o.backup != nil {
		return o.source()
	}
	return "the data of " + survivor
}

// submit passes an order to the loop. Unless the order names a founder, this peer carries it out.
func (p *Pilot) submit(
	ctx context.Context,
	s *survey,
	o *order,
	warnings []string,
) (*control.Accepted, *control.Error) {
	o.Cluster, o.Basis, o.Founder = base.ClusterID(p.cfg.NewID()), s.basis(), cmp.Or(o.Founder, s.self.Run)
	accepted := &control.Accepted{Cluster: o.Cluster.String(), Source: o.source(), Warnings: warnings}
	sub := submission{order: o, result: make(chan *control.Error, 1)}
	select {
	case p.orders <- sub:
	case <-ctx.Done():
		return nil, notYet("the command was canceled")
	case <-p.life.Done():
		return nil, notYet("this member is shutting down")
	}
	if err := <-sub.result; err != nil {
		return nil, err
	}
	p.cfg.Logger.Info("autopilot: accepted a command to create a cluster",
		zap.String("cluster-id", accepted.Cluster), zap.String("source", accepted.Source))
	return accepted, nil
}
