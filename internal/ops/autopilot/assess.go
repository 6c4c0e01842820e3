package autopilot

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/membership"
)

// maxPermit is how far ahead --bootstrap-until may be. A permit that lasts would turn the loss of all disks into an
// empty cluster.
const maxPermit = 7 * 24 * time.Hour

// Policy says what autopilot may do without a person.
type Policy struct {
	// An empty cluster may be created until BootstrapUntil, or at any time if BootstrapAlways is set.
	BootstrapUntil  time.Time
	BootstrapAlways bool
	// RecoverAfter is how long the quorum must have been lost before a recovery. Zero turns automatic recovery off.
	RecoverAfter time.Duration
	// RecoverMaxAge is how old the backups may be for a recovery.
	RecoverMaxAge time.Duration

	permitVoid bool // BootstrapUntil was too far ahead when the process started
}

func (p Policy) mayBootstrap(now time.Time) bool {
	if p.permitVoid {
		return false
	}
	return p.BootstrapAlways || now.Before(p.BootstrapUntil) && p.BootstrapUntil.Sub(now) <= maxPermit
}

func notYet(format string, args ...any) *control.Error {
	return &control.Error{Kind: control.NotYet, Message: fmt.Sprintf(format, args...)}
}

func rejected(format string, args ...any) *control.Error {
	return &control.Error{Kind: control.Rejected, Message: fmt.Sprintf(format, args...)}
}

// survivors returns the listed peers that have data, provided that the data of all other peers is known to be lost and
// that what is left cannot elect a leader. Otherwise it says why no new cluster may be created. The result is empty if
// all peers are.
func (s *survey) survivors() ([]*status, *control.Error) {
	if live := s.liveClusters(); len(live) > 0 {
		if s.hasLostQuorum(live[0]) {
			return nil, notYet("most voters have lost their disks, and %s has yet to notice", live[0].title())
		}
		return nil, &control.Error{Kind: control.NotNeeded, Message: fmt.Sprintf(
			"a cluster exists already: %s belongs to cluster %s, which has a leader", live[0].title(), live[0].Cluster)}
	}
	if err := s.checkAllRespond(); err != nil {
		return nil, err
	}
	if sought := s.statuses(func(st *status) bool { return st.Seeker != "" }); len(sought) > 0 {
		return nil, notYet("%s has the data of a cluster that expects %s to join, but is not in the --peers of %s. "+
			"It may have the only copy, so correct that list; stop it only if its data is obsolete",
			address(sought[0].Seeker), sought[0].title(), sought[0].Name)
	}
	var holders []*status
	for _, r := range s.listed() {
		if r.status.Misconfigured != "" {
			return nil, rejected("%s cannot serve a new cluster: %s", r.status.title(), r.status.Misconfigured)
		}
		if !s.isLost(r.status) {
			holders = append(holders, r.status)
		}
	}
	for i, st := range holders {
		if st.Cluster == 0 {
			return nil, notYet("%s has files that it cannot use: %s", st.title(), st.Reason)
		}
		for _, other := range holders[:i] {
			if !st.sameCluster(&other.Identity) {
				return nil, rejected("%s has the data of %s, but %s has the data of %s. "+
					"Where the data is not wanted, stop the member, move its data directory away and start it again",
					other.title(), other.history(), st.title(), st.history())
			}
		}
	}
	if len(holders) == 0 {
		return nil, nil
	}
	if running, voters := s.runningVoters(holders); voters > 0 && running >= membership.Quorum(voters) {
		return nil, notYet("%d of the %d voters are running, and have yet to elect a leader", running, voters)
	}
	for _, r := range s.responses[len(s.list):] {
		if r.state != control.Silent && (r.status == nil || !slices.Contains(s.list, r.status.Address)) {
			return nil, rejected("%s is the address of a member and responds, but is not in --peers. "+
				"It may have the data; add it to the list, or stop it", address(r.url))
		}
	}
	return holders, nil
}

// isLost reports whether a peer has nothing to contribute to a recovery, because it is empty, or another peer has the
// data of the cluster that replaced its own, or a newer copy of its data.
func (s *survey) isLost(st *status) bool {
	succeeds := func(r response) bool { return r.status != nil && !r.status.Closed && r.status.succeeds(&st.Identity) }
	isNewerCopy := func(r response) bool {
		return r.status != nil && r.status.Running && sameMember(r.status, st) && s.outranks(r.status, st)
	}
	if !st.Running && st.LastIndex > 0 && slices.ContainsFunc(s.listed(), isNewerCopy) {
		return true
	}
	return st.Empty || st.Replaced && slices.ContainsFunc(s.listed(), succeeds)
}

// hasLostQuorum reports whether so many voters of a peer's cluster have an empty peer at their address that the rest
// are no quorum. A member goes on believing in its leader for an election timeout or two after that.
func (s *survey) hasLostQuorum(st *status) bool {
	voters, lost := 0, 0
	for _, m := range st.Members {
		if m.IsLearner {
			continue
		}
		voters++
		isEmptyAt := func(r response) bool { return r.seated() && r.status.Empty && slices.Contains(m.PeerURLs, r.url) }
		if slices.ContainsFunc(s.listed(), isEmptyAt) {
			lost++
		}
	}
	return lost > 0 && voters-lost < membership.Quorum(voters)
}

// checkAllRespond returns an error unless every listed peer responds and has the same list. A peer that does not
// respond may have the data, and may even be serving it on the other side of a partition.
func (s *survey) checkAllRespond() *control.Error {
	if s.self.List == nil {
		return rejected("%s", cmp.Or(s.self.Reason, "the list of peers cannot be read"))
	}
	empty := len(s.statuses(func(st *status) bool { return st.Empty }))
	for _, r := range s.listed() {
		switch {
		case r.state == control.Silent && empty > 0:
			return notYet("%s, and %s %s. It may have the data", emptyPeers(empty, len(s.list)), address(r.url), r.problem)
		case r.status == nil:
			return notYet("there is no leader, and %s %s", address(r.url), r.problem)
		case !slices.Equal(r.status.List, s.list):
			return notYet("there is no leader, and %s does not have the same --peers as %s", address(r.url), s.self.Name)
		case !r.seated():
			return notYet("there is no leader, and %s cannot reach itself at that address", address(r.url))
		}
	}
	// Its own address is not enough, because a peer keeps that for a while after it has begun to lead to another one.
	if !slices.ContainsFunc(s.listed(), func(r response) bool { return r.status.Run == s.self.Run }) {
		return rejected(notListed)
	}
	return nil
}

const notListed = "this machine is not in --peers, or cannot reach itself at its listed address"

func emptyPeers(empty, size int) string {
	switch {
	case size == 1:
		return "this peer is empty"
	case empty >= size:
		return fmt.Sprintf("all %d peers are empty", size)
	case empty == 1:
		return fmt.Sprintf("1 of %d peers is empty", size)
	}
	return fmt.Sprintf("%d of %d peers are empty", empty, size)
}

// runningVoters counts the voters that run, and all voters, by the membership of the holder that has applied the most.
func (s *survey) runningVoters(holders []*status) (running, voters int) {
	newest := holders[0]
	for _, st := range holders {
		if st.Applied > newest.Applied {
			newest = st
		}
	}
	for _, m := range newest.Members {
		if m.IsLearner {
			continue
		}
		voters++
		runs := func(st *status) bool { return st.Running && st.Member == m.ID && st.sameCluster(&newest.Identity) }
		if len(s.statuses(runs)) > 0 {
			running++
		}
	}
	return running, voters
}

// planRecovery chooses the data from which the survivors' cluster is recovered. It considers the backups if they are
// not nil.
func planRecovery(survivors []*status, backups *backupView, now time.Time) (*lostquorum.Plan, *control.Error) {
	var reports []lostquorum.Report
	for _, st := range survivors {
		if st.Report == nil && st.Unreadable != "" {
			return nil, rejected("the cluster has lost its quorum, and %s cannot read its data: %s. Fix that or, "+
				"to do without that data, move its data directory away", st.title(), st.Unreadable)
		}
		if st.Report == nil || st.Report.Member != st.Member.String() {
			return nil, notYet("the cluster has lost its quorum, and %s is examining its data, "+
				"or cannot reach all peers", st.title())
		}
		report := *st.Report
		if st.Replaced && report.Data == lostquorum.Whole {
			report.Data, report.Log = lostquorum.Rebuilt, false // It may not start, and it lacks acknowledged writes.
		}
		reports = append(reports, report)
	}
	plan, err := lostquorum.Make(reports, lostquorum.Options{Now: now, AcceptOldData: true})
	if err == nil && backups != nil && backups.catalog != nil {
		o := lostquorum.Options{Now: now, AcceptOldData: true, MinRevision: backups.catalog.StartRevision(now)}
		if backups.latestErr == nil {
			latest := backups.latest
			o.Backup = &lostquorum.Backup{Generation: latest.Generation, Revision: latest.Revision, Index: latest.Index}
		}
		plan, err = lostquorum.Make(reports, o)
	}
	if notNeeded, ok := errors.AsType[*lostquorum.NotNeededError](err); ok {
		return nil, rejected("there is no leader, although the data of a majority is intact (%v); "+
			"see the status and the logs of those members", notNeeded.Start)
	}
	if errors.Is(err, lostquorum.ErrNoData) {
		return nil, rejected("the cluster has lost its quorum, and no remaining disk has usable data. Move the files " +
			"away as each member's status says, and run etcdctl cluster init with --from-backup or --from-snapshot")
	}
	if err != nil {
		return nil, rejected("the cluster has lost its quorum, and cannot be recovered from the remaining disks: %v", err)
	}
	return plan, nil
}

// unaccounted returns the voters of the lost cluster whose disks no listed peer speaks for. They may be running.
func (s *survey) unaccounted(plan *lostquorum.Plan) []string {
	var missing []string
	taken := map[string]bool{}
	for _, m := range append([]membership.Member{plan.Survivor.Member}, plan.Join...) {
		i := slices.IndexFunc(s.listed(), func(r response) bool { return r.status.Member == m.ID })
		if i < 0 {
			i = slices.IndexFunc(s.listed(), func(r response) bool {
				return s.isLost(r.status) && (slices.Contains(m.PeerURLs, r.url) || overlap(m.PeerURLs, r.status.URLs))
			})
		}
		switch {
		case m.IsLearner:
		case i < 0 || taken[s.list[i]]:
			missing = append(missing, titleOf(m))
		default:
			taken[s.list[i]] = true
		}
	}
	return missing
}

// outlook is what a peer knows when there is no leader and all peers respond.
type outlook struct {
	*survey
	survivors []*status
	policy    Policy
	backups   *backupView   // nil without a repository
	stable    time.Duration // for how long the survey has had the same basis
	now       time.Time
}

// automatic returns the order that the policy calls for. If none is due, it returns why the peers wait.
func (o *outlook) automatic() (*order, string) {
	empty := len(o.statuses(func(st *status) bool { return st.Empty && slices.Contains(o.list, st.Address) }))
	found := emptyPeers(empty, len(o.list))
	if empty == 0 {
		found = "too few of its voters are left"
	}
	if i := slices.IndexFunc(o.survivors, func(st *status) bool { return !st.Running }); i >= 0 {
		found = fmt.Sprintf("%s cannot run with its files (see its log)", o.survivors[i].title())
	}
	if len(o.survivors) > 0 {
		found = "the cluster has lost its quorum: " + found
	}
	if err := o.checkBackups(o.backups); err != nil {
		return nil, fmt.Sprintf("%s, and %s", found, err.Message)
	}
	switch {
	case len(o.survivors) > 0:
		return o.recoverAutomatically(found)
	case o.backups.exist():
		return o.restoreAutomatically(found)
	}
	const advice = "For a new cluster, run: etcdctl cluster init"
	kept := o.statuses(func(st *status) bool { return len(st.Kept) > 0 })
	switch {
	case o.now.Before(o.policy.BootstrapUntil) && !o.policy.mayBootstrap(o.now):
		return nil, fmt.Sprintf("%s, but --bootstrap-until is more than 7 days ahead, and is ignored. %s", found, advice)
	case len(kept) > 0:
		return nil, fmt.Sprintf("%s, but %s has earlier data in %s. To use it, stop that member and rename the directory "+
			"to member. %s", found, kept[0].title(), kept[0].Kept[0], advice)
	case !o.policy.mayBootstrap(o.now):
		return nil, fmt.Sprintf("%s, and there is no backup. %s", found, advice)
	case o.stable < settleTime:
		return nil, found + "; a new cluster will be created in a few seconds"
	}
	return &order{action: Bootstrap, request: request{Founder: o.listed()[0].status.Run}}, ""
}

func (o *outlook) restoreAutomatically(found string) (*order, string) {
	const advice = "To restore the backups, run: etcdctl cluster init --from-backup"
	b := o.backups
	switch {
	case b.latestErr != nil:
		return nil, fmt.Sprintf("%s, and the latest backup cannot be determined: %v. %s POINT", found, b.latestErr, advice)
	case !b.readable:
		return nil, fmt.Sprintf("%s, and the backups are encrypted. %s --identity RESTORE-KEY", found, advice)
	}
	if obstacle := o.checkRecovery(); obstacle != "" {
		return nil, fmt.Sprintf("%s, and %s. %s", found, obstacle, advice)
	}
	return &order{
		action: Restore, backup: &backupSource{b.repository, b.latest.Point},
		request: request{
			Founder: o.listed()[0].status.Run, MinRevision: b.catalog.StartRevision(o.now),
			Ancestors: b.ancestry(b.latest.Generation),
		},
	}, ""
}

func (o *outlook) recoverAutomatically(found string) (*order, string) {
	wait := func(format string, args ...any) (*order, string) {
		return nil, fmt.Sprintf("%s, and %s. To see what can be recovered, run: etcdctl cluster recover",
			found, fmt.Sprintf(format, args...))
	}
	b := o.backups
	plan, err := planRecovery(o.survivors, b, o.now)
	if err != nil {
		return nil, err.Message
	}
	missing := o.unaccounted(plan)
	switch {
	case len(missing) > 0:
		return wait("the voter %s is not in --peers, or its address has another disk, so its own may still exist", missing[0])
	case slices.ContainsFunc(o.survivors, isUnusable):
		return wait("%s has files that are missing or damaged, and may hold later writes",
			o.survivors[slices.IndexFunc(o.survivors, isUnusable)].title())
	case plan.Survivor.Removed:
		return wait("%s has the newest data, but had been removed from the cluster", plan.Survivor.Name)
	case slices.ContainsFunc(o.survivors, isReplaced):
		return wait("the surviving disks belong to a cluster that was replaced, so they are out of date")
	case len(plan.Differ) > 0:
		return wait("the data of %s differs from the other survivors'", plan.Differ[0])
	case b.exist() && b.latestErr != nil:
		return wait("the backups may be newer, but the latest one cannot be determined")
	case b.exist() && b.latest.Generation != plan.Lineage.ID:
		return wait("the latest backup belongs to another generation, %s", b.latest.Generation)
	case plan.Backup != nil && !b.readable:
		return wait("the backups are newer, but they are encrypted and there is no --backup-identity")
	}
	if obstacle := o.checkRecovery(); obstacle != "" {
		return wait("%s", obstacle)
	}
	return recoveryOrder(plan, o.survivors, b), ""
}

// isUnusable reports whether a survivor may have writes that its report does not show.
func isUnusable(st *status) bool {
	return st.Report != nil && st.Report.Data != lostquorum.Whole
}

func isReplaced(st *status) bool { return st.Replaced }

// checkRecovery returns why the policy does not allow a recovery now, or "" if it does.
func (o *outlook) checkRecovery() string {
	after, b := o.policy.RecoverAfter, o.backups
	switch {
	case after == 0:
		return "automatic recovery is off"
	case b.exist() && !b.hasHeartbeat():
		return "the backups have no heartbeat that would show whether their cluster still runs"
	case b.exist() && o.now.Sub(b.until()) > o.policy.RecoverMaxAge:
		return fmt.Sprintf("the backups end at %s, longer ago than --recover-max-age", backup.FormatTime(b.until()))
	case b.exist() && b.changed && b.quiet < after:
		return "the backups were still being written recently, so the cluster may be running elsewhere"
	case o.stable < after || b.exist() && b.quiet < after:
		return fmt.Sprintf("a recovery begins by itself once nothing has changed for %v", after)
	}
	return ""
}

// recoveryOrder returns the order that carries out a plan on the chosen survivor.
func recoveryOrder(plan *lostquorum.Plan, survivors []*status, b *backupView) *order {
	o := &order{action: Recover, request: request{MinRevision: plan.NewRevision}}
	for _, st := range survivors {
		if st.Member == plan.Survivor.ID {
			o.Founder, o.Former = st.Run, st.Cluster
			o.Ancestors = newAncestry(append([]base.GenerationID{plan.Lineage.ID, plan.Lineage.Parent}, st.Ancestors...))
		}
	}
	o.Parent, o.Term, o.Index = plan.Lineage.ID, plan.Survivor.Term, plan.Survivor.Index
	if from := plan.Backup; from != nil {
		o.backup = &backupSource{b.repository, b.latest.Point}
	}
	return o
}

// newAncestry returns a value for Identity.Ancestors, without unknown and repeated generations.
func newAncestry(ids []base.GenerationID) (ancestors []base.GenerationID) {
	for _, id := range ids {
		if id != 0 && !slices.Contains(ancestors, id) && len(ancestors) < maxAncestors {
			ancestors = append(ancestors, id)
		}
	}
	return ancestors
}

// request is the part of an order that a peer publishes. If the founder is another peer, that peer recovers the
// cluster from its own disk.
type request struct {
	// Cluster is the random ID of the new cluster. It also identifies the order.
	Cluster base.ClusterID `json:"cluster"`
	// Basis is the basis of the survey on which the order was given.
	Basis string `json:"basis"`
	// Founder is the run ID of the peer that becomes the first member.
	Founder base.MemberID `json:"founder"`
	// MinRevision is the lowest revision at which a restored or recovered cluster may start.
	MinRevision int64 `json:"min_revision,omitzero"`
	// Former and Parent identify the lost cluster, and Term and Index the last entry on the chosen survivor's disk.
	Former base.ClusterID    `json:"former,omitzero"`
	Parent base.GenerationID `json:"parent,omitzero"`
	Term   base.Term         `json:"term,omitzero"`
	Index  base.Index        `json:"index,omitzero"`
	// Ancestors becomes the new cluster's Identity.Ancestors.
	Ancestors []base.GenerationID `json:"ancestors,omitempty"`
}

// failure says why an order was not carried out.
type failure struct {
	Order base.ClusterID `json:"order"`
	Text  string         `json:"text"`
}
