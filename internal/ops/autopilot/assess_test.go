package autopilot

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/membership"
)

func TestSurvivors(t *testing.T) {
	unmanaged := func(name rune) edit {
		return func(s *survey) { s.responses[name-'a'].state = control.Unmanaged }
	}
	for _, c := range []struct {
		name, picture string
		edit          edit
		want          string
	}{
		{"all are empty", "eee", nil, "0 survivors"},
		{"a minority has data", "dee", nil, "1 survivors"},
		{"a quorum has data", "dde", nil, "have yet to elect a leader"},
		{"a leader", "eLf", nil, "not-needed"},
		{"a leader that has yet to notice", "Lee", nil, "yet to notice"},
		{"a silent peer", "ee.", nil, "2 of 3 peers are empty, and c:2380 does not respond. It may have the data"},
		{"a silent peer among survivors", "d..", nil, "b:2380 does not respond"},
		{"etcd is not empty", "ee.", unmanaged('c'), "there is no leader, and c:2380"},
		{"another list", "eee", on("c", otherList), "does not have the same --peers"},
		{"an unreadable list", "eee", on("a", func(st *status) { st.List = nil }), "cannot be read"},
		{"a peer that has not found itself", "eee", on("c", lost), "cannot reach itself"},
		{"this peer is not listed", "eee|e", func(s *survey) { s.self = s.peer('d') }, "is not in --peers"},
		{"this peer has another one's address", "eee|e", func(s *survey) {
			s.self = s.peer('d')
			s.self.Address = urlOf(0)
		}, "is not in --peers"},
		{"unreadable files", "eee", on("c", func(st *status) { st.Empty = false }), "files that it cannot use"},
		{"two clusters", "deX", on("c", leaderless), "has the data of cluster 1, generation"},
		{"a replaced cluster and its successor", "ddX", all(on("ab", outdated), on("c", successor, leaderless, pair)),
			"1 survivors"},
		{"a replaced cluster alone", "dde", on("ab", outdated), "2 survivors"},
		{"a bad users file", "eee", on("c", func(st *status) { st.Misconfigured = "no root" }), "new cluster: no root"},
		{"an unlisted member responds", "dee|d.", nil, "d:2380 is the address of a member and responds"},
		{"an unlisted member runs etcd", "dee|..", unmanaged('d'), "d:2380 is the address of a member and responds"},
	} {
		survivors, err := edited(c.picture, c.edit).survivors()
		got := fmt.Sprintf("%d survivors", len(survivors))
		if err != nil {
			got = fmt.Sprintf("%s: %s", err.Kind, err.Message)
		}
		wantText(t, c.name, got, c.want)
	}
}

// quietBackups returns a view of backups of generation 1 that end an hour before the epoch, at revision 50.
func quietBackups() *backupView {
	end := backup.Position{Index: 60, Revision: 50, Time: backup.MillisOf(epoch.Add(-time.Hour))}
	g := &backup.Generation{
		ID: 1, Heartbeat: &backup.Heartbeat{}, Bases: []*backup.Base{{}}, Chains: []backup.Chain{{End: end}}, Newest: end,
	}
	return &backupView{
		repository: backup.NewRepository(&flakyStore{}, nil), readable: true, quiet: time.Hour,
		catalog: &backup.Catalog{Generations: []*backup.Generation{g}},
		latest:  backup.Resolution{Point: backup.Point{Generation: 1, Revision: 50, Index: 60}},
	}
}

func TestAutomatic(t *testing.T) {
	type change func(*outlook)
	view := func(change func(*backupView)) change {
		return func(o *outlook) {
			o.backups = quietBackups()
			change(o.backups)
		}
	}
	permit := func(left time.Duration) change {
		return func(o *outlook) { o.policy.BootstrapAlways, o.policy.BootstrapUntil = false, epoch.Add(left) }
	}
	report := func(name rune, change func(*lostquorum.Report)) change {
		return func(o *outlook) { change(o.peer(name).Report) }
	}
	var (
		asIs        = func(*outlook) {}
		quiet       = view(func(*backupView) {})
		down        = view(func(b *backupView) { b.catalog, b.err = nil, errors.New("no route") })
		encrypted   = view(func(b *backupView) { b.readable = false })
		ambiguous   = view(func(b *backupView) { b.latestErr = errors.New("2 generations qualify") })
		alive       = view(func(b *backupView) { b.quiet, b.changed = time.Minute, true })
		justWatched = view(func(b *backupView) { b.quiet = time.Minute })
	)
	for _, c := range []struct {
		name, picture string
		change        change
		want          string
	}{
		{"always", "eee", asIs, "bootstrap on a"},
		{"only the first peer founds", "eee", func(o *outlook) { o.self = o.peer('c') }, "bootstrap on a"},
		{"a permit", "eee", permit(time.Hour), "bootstrap on a"},
		{"an expired permit", "eee", permit(-time.Second), "there is no backup. For a new cluster, run"},
		{"a permit that lasts", "eee", permit(maxPermit + time.Second), "more than 7 days ahead"},
		{"a peer has just started", "eee", func(o *outlook) { o.stable = 9 * time.Second }, "in a few seconds"},
		{"earlier data", "eee", func(o *outlook) { o.peer('c').Kept = []string{"/old"} }, "has earlier data in /old"},
		{"an empty repository", "eee", view(func(b *backupView) { b.catalog.Generations = nil }), "bootstrap on a"},
		{"an unread repository", "eee", view(func(b *backupView) { b.catalog = nil }), "has not been read yet"},
		{"a repository that is down", "eee", down, "cannot be read (no route)"},
		{"damaged backups", "eee", view(func(b *backupView) {
			b.catalog.Generations[0] = &backup.Generation{Problems: make([]backup.Problem, 1)}
			b.latestErr = errors.New("no usable base")
		}), "no usable base"},

		{"backups", "eee", quiet, "restore on a from the backup"},
		{"encrypted backups", "eee", encrypted, "the backups are encrypted"},
		{"ambiguous backups", "eee", ambiguous, "cannot be determined"},
		{"a heartbeat", "eee", alive, "may be running elsewhere"},
		{"a short watch", "eee", justWatched, "once nothing has changed"},
		{"no heartbeat", "eee", view(func(b *backupView) { b.catalog.Generations[0].Heartbeat = nil }), "no heartbeat"},
		{"old backups", "eee", func(o *outlook) {
			quiet(o)
			o.policy.RecoverMaxAge = time.Minute
		}, "--recover-max-age"},

		{"a survivor", "ede", asIs, "recover on b from the newest surviving disk"},
		{"the newest survivor", "deede", report('d', func(r *lostquorum.Report) { r.Index++ }), "recover on d"},
		{"recovery is off", "dee", func(o *outlook) { o.policy.RecoverAfter = 0 }, "automatic recovery is off"},
		{"a recent loss", "dee", func(o *outlook) { o.stable = time.Minute }, "once nothing has changed"},
		{"no report yet", "deede", func(o *outlook) { o.peer('d').Report = nil }, "is examining its data"},
		{"another member's report", "dee", report('a', func(r *lostquorum.Report) { r.Member = "2" }), "is examining"},
		{"a stopped majority", "dde", asIs, "the data of a majority is intact"},
		{"damaged files", "dde", report('b', func(r *lostquorum.Report) { r.Data = lostquorum.Damaged }), "later writes"},
		{"rebuilt data", "dee", report('a', func(r *lostquorum.Report) { r.Data = lostquorum.Rebuilt }), "later writes"},

		{"only another peer sees backups", "eee", func(o *outlook) { o.peer('c').Backups = "1" }, "c (c:2380) sees backups"},
		{"another peer sees later backups", "eee", func(o *outlook) {
			quiet(o)
			o.peer('c').Backups, o.peer('c').BackupRevision = o.backups.summary(), 51
		}, "sees later backups"},
		{"another peer is still looking", "eee", func(o *outlook) { o.peer('c').Backups = unread }, "has yet to read"},
		{"a peer that sees no backups", "eee", func(o *outlook) {
			quiet(o)
			o.peer('c').Backups = noBackups
		}, "restore on a from the backup"},
		{"backups have vanished", "dee", func(o *outlook) {
			view(func(b *backupView) { b.catalog.Generations = nil })(o)
			o.peer('a').BackedUp = true
		}, "has had backups"},
		{"a removed survivor", "dee", report('a', func(r *lostquorum.Report) { r.Removed = true }), "had been removed from the cluster"},
		{"an unlisted voter", "dee|..", asIs, "the voter d is not in --peers"},
		{"an unlisted learner", "dee|,", asIs, "recover on a"},
		{"one empty peer for two voters", "dee|.", func(o *outlook) {
			o.peer('c').URLs = []string{urlOf(3)}
		}, "the voter d"},
		{"survivors that differ", "dddeeee", func(o *outlook) {
			for i, st := range o.survivors {
				st.Report.CommittedRevision, st.Report.Hashes = 5, []lostquorum.Hash{{Revision: 5, Hash: uint32(i / 2)}}
			}
		}, "the data of c differs"},
		{"newer backups", "dee", quiet, "recover on a from the backup"},
		{"older backups", "dee", view(func(b *backupView) { b.latest.Revision = 0 }), "from the newest surviving disk"},
		{"a survivor and no repository", "dee", down, "cannot be read (no route)"},
		{"a survivor and encrypted backups", "dee", encrypted, "no --backup-identity"},
		{"a survivor and ambiguous backups", "dee", ambiguous, "cannot be determined"},
		{"a survivor and a heartbeat", "dee", alive, "may be running elsewhere"},
		{"a later generation", "dee", view(func(b *backupView) {
			b.latest.Generation, b.catalog.Generations[0].ID = 2, 2
		}), "another generation"},
	} {
		o := &outlook{
			survey: surveyOf(c.picture), now: epoch, stable: time.Hour,
			policy: Policy{BootstrapAlways: true, RecoverAfter: 3 * time.Minute, RecoverMaxAge: 24 * time.Hour},
		}
		o.survivors = o.statuses(func(st *status) bool { return !st.Empty })
		c.change(o)
		due, got := o.automatic()
		if due != nil {
			got = fmt.Sprintf("%s on %c from %s", due.action, 'a'+rune(due.Founder-101), due.source())
		}
		wantText(t, c.name, got, c.want)
		if due != nil && due.action != Bootstrap && o.backups.exist() && due.MinRevision <= 50 {
			t.Errorf("%s: the cluster may start at revision %d, want one above the backups'", c.name, due.MinRevision)
		}
	}
}

func outdated(st *status) { st.Replaced, st.Running = true, false }

// pair gives the cluster of an X a second voter, which has run at the address of the peer a.
func pair(st *status) {
	st.Members = append(st.Members, membership.Member{ID: 99, PeerURLs: []string{urlOf(0)}, ClientURLs: []string{"x"}})
}

func TestProposeRecovery(t *testing.T) {
	changed := func(change func(*backupView)) *backupView {
		b := quietBackups()
		change(b)
		return b
	}
	encrypted := changed(func(b *backupView) { b.readable = false })
	for _, c := range []struct {
		name, picture string
		edit          edit
		backups       *backupView
		ignore        bool
		want          string
	}{
		{"newer backups", "dee", nil, quietBackups(), false, "created from the backup"},
		{"ignored backups", "dee", nil, quietBackups(), true, "created from the data of a"},
		{"no key", "dee", nil, encrypted, false, "rejected: the backups reach revision 50"},
		{"no key, and ignored", "dee", nil, encrypted, true, "The backups are ignored"},
		{"a wrong key", "dee", nil, changed(func(b *backupView) { b.latestErr = errors.New("foreign") }), false, "rejected"},
		{"a silent store", "dee", nil, changed(func(b *backupView) { b.catalog = nil }), false, "rejected"},
		{"a later generation", "dee", nil, changed(func(b *backupView) { b.latest.Generation = 2 }), false, "rejected"},
		{"the parent's backups", "dee", on("a", func(st *status) {
			st.Report.Lineage.Generation = base.Generation{ID: 2, Parent: 1, BranchRevision: 50}
		}), quietBackups(), false, "created from the data of a"},
		{"an unreadable survivor", "dee", on("a", func(st *status) { st.Report, st.Unreadable = nil, "EIO" }), nil, false,
			"rejected: the cluster has lost its quorum, and a (a:2380) cannot read its data: EIO"},
		{"a replaced cluster", "dde", on("ab", outdated), nil, false, "All writes to its replacement are lost"},
		{"a removed member is the newest", "dde", all(on("a", stopped), on("b", stopped, func(st *status) {
			st.Report.Removed, st.Report.Index, st.Report.Committed = true, 20, 20
		})), nil, false, "created from the data of b"},
	} {
		s := edited(c.picture, c.edit)
		survivors, err := s.survivors()
		var plan *control.Plan
		if err == nil {
			_, plan, err = s.proposeRecovery(survivors, c.backups, c.ignore, epoch)
		}
		if err != nil {
			wantText(t, c.name, fmt.Sprintf("%s: %s", err.Kind, err.Message), c.want)
			continue
		}
		wantText(t, c.name, fmt.Sprint(plan.Steps, plan.Warnings), c.want)
	}
}
