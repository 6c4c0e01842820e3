package diagnosis

import (
	"slices"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/safetext"
)

// checkReported reports the problems that members have found in themselves, one for each kind. The kind chooses the
// advice; a member's text is shown but never interpreted.
func (c *cluster) checkReported() {
	var kinds []base.ProblemKind
	first := map[base.ProblemKind]*keelsonv1.ReportedProblem{}
	for _, m := range c.members {
		for _, r := range m.Report.GetProblems() {
			if kind := base.ProblemKind(r.GetKind()); first[kind] == nil {
				kinds, first[kind] = append(kinds, kind), r
			}
		}
	}
	for _, kind := range kinds {
		members := filter(c.members, func(m *Member) bool { return m.reports(kind) })
		switch kind {
		case base.ProblemNoMajority:
			continue // The survey shows more about this than one member knows.
		case base.ProblemNoCommits:
			if c.leader == nil || c.spareVoters() < 0 {
				continue // An earlier rule or another kind gives the cause.
			}
		case base.ProblemWithdrawn:
			members = filter(members, func(m *Member) bool { return m.State != Impaired })
		default:
		}
		if len(members) == 0 {
			continue
		}
		p, clause := c.explain(first[kind], members)
		p.Kind, p.Context = Kind(safetext.Escape(string(kind))), c.sentence(safetext.Escape(first[kind].GetText()))
		if len(members) > 1 && p.Context != "" {
			p.Context = members[0].Name + " reports: " + safetext.Escape(first[kind].GetText()) + "."
		}
		c.add(p, clause, members...)
	}
}

// explain returns the level, the label and the steps for a problem that the members report, and a clause about it.
func (c *cluster) explain(r *keelsonv1.ReportedProblem, members []*Member) (Problem, string) {
	who, has := list(members), list(members)+verb(members, " has ", " have ")
	problem := func(level Level, short string, steps ...Step) Problem {
		return Problem{Level: level, Short: short, Steps: steps}
	}
	readLog := Step{Title: "Read the " + verb(members, "log", "logs") + " of " + who + "."}
	compare := Step{
		Title:   "Find out which members agree, and replace the others.",
		Text:    "Copy their data directories first.",
		Command: "etcdctl endpoint hashkv --cluster",
	}

	switch base.ProblemKind(r.GetKind()) {
	case base.ProblemDiskFull:
		return problem(Critical, "Disk full", freeDiskStep(members)), has + "run out of disk space"
	case base.ProblemNotFollowing:
		readLog.Text = "A member recovers by itself once its disk works again."
		return problem(Critical, "Member impaired", readLog), who + " cannot store or apply writes"
	case base.ProblemNoCommits:
		return problem(Critical, "No commits", Step{
			Title: "Check that large packets pass between the members, and that their disks respond.",
			Text: "Heartbeats are small, so they still arrive if an MTU is wrong or a link is saturated. " +
				"Writes resume by themselves.",
		}), "the members are connected, but no write is being committed"
	case base.ProblemWithdrawn:
		return problem(Warning, "Member withdrawn", readLog), has + "stopped serving clients"
	case base.ProblemOtherKeys, base.ProblemOtherGeneration, base.ProblemDataDiffers:
		return problem(Critical, "Data differs", compare), has + "found that the members hold different data"
	case base.ProblemDiskSlow:
		return problem(Warning, "Slow disk", c.slowDiskSteps(members)...), has + "a slow disk"
	case base.ProblemPaused:
		step := Step{Title: "If it happens again, give the process more CPU time, and make sure that it does not swap."}
		return problem(Info, "Process paused", step), who + verb(members, " was", " were") + " recently paused"
	case base.ProblemMemoryLow:
		return problem(Warning, "Memory low", Step{
			Title:   "Raise the memory limit, or delete keys and compact the history.",
			Text:    "Memory use grows with the number of keys and revisions. This command shows where they are.",
			Command: "etcdctl du",
		}), has + "too little memory"
	case base.ProblemCertificate:
		what := "a certificate that will expire soon"
		if at := members[0].Report.GetCertificateExpiresUnixMs(); at != 0 && at <= c.now.UnixMilli() {
			what = "a certificate that has expired"
		}
		return problem(Warning, "Certificate expires", Step{
			Title:   "Replace the certificate files on " + who + ".",
			Text:    "New certificates and CAs take effect without a restart. This command shows who uses each CA.",
			Command: "etcdctl tls status --cluster",
		}), has + what
	case base.ProblemTLSFiles:
		return problem(Warning, "Check TLS files", Step{
			Title: "Correct the TLS files on " + who + ", or on the peer that is named above.",
			Text: "Do not restart a member whose files are wrong. If all files are right and only a connection from before " +
				"a rotation is left, restart " + who + " to end it, one member at a time.",
			Command: "etcdctl tls status --cluster",
		}), has + "a problem with TLS files"
	case base.ProblemBackups:
		return problem(Warning, "Backups failing", Step{
			Title: "Repair the backup repository, or the members' access to it.",
			Text: "This command tests the repository and says what is wrong. After the repair, it still reports the " +
				"last failure until the next backup, which starts by itself within five minutes.",
			Command: "etcdctl backup check",
		}, Step{
			Title:   "Only if backups are missing that cannot be brought back, give them up.",
			Text:    "The times that they covered can then not be restored.",
			Command: "etcdctl backup now --accept-loss", LastResort: true,
		}), "backups are failing or incomplete"
	case base.ProblemDamage:
		return problem(Warning, "Damaged files", Step{
			Title:   "Review the findings.",
			Text:    "If a member cannot repair itself, replace it and its disk.",
			Command: "etcdctl scrub status --cluster",
		}), has + "damaged files"
	case base.ProblemKeySource:
		return problem(Warning, "No encryption key", Step{
			Title:   "Restore access to the key source.",
			Text:    "A member cannot start without it, so do not restart one until then.",
			Command: "etcdctl encryption status --cluster",
		}), who + " cannot get the encryption key"
	case base.ProblemOverload:
		return c.explainOverload(r, members)
	default:
		return problem(Warning, "Check "+who, readLog), has + "reported a problem"
	}
}

func (c *cluster) explainOverload(r *keelsonv1.ReportedProblem, members []*Member) (Problem, string) {
	client, clause := "the busiest client", list(members)+verb(members, " is", " are")+" overloaded"
	if r.GetSubject() != "" {
		client = "the client " + safetext.Escape(r.GetSubject())
		clause = client + " is overloading " + list(members)
	}
	return Problem{Level: Warning, Short: "Overloaded", Steps: []Step{
		{
			Title:   "Stop " + client + ", or slow it down.",
			Text:    "This command shows what it is doing.",
			Command: "etcdctl top --once --endpoints " + endpoints(members[:1]),
		},
		{Title: "If you cannot change the client, limit it with a rule in --limits-file."},
	}}, clause
}

// slowDiskSteps begins with moving the leadership away, if that helps: a quorum can do without a slow follower.
func (c *cluster) slowDiskSteps(slow []*Member) (steps []Step) {
	fast := filter(inState(c.voters(), Serving), func(m *Member) bool { return !slices.Contains(slow, m) })
	if slices.Contains(slow, c.leader) && len(fast) >= quorum(len(c.voters())) {
		steps = append(steps, Step{
			Title:   "Make " + fast[0].Name + " the leader, so that most clients no longer wait for the slow disk.",
			Command: "etcdctl move-leader " + c.reference(fast[0]) + " --endpoints " + endpoints([]*Member{c.leader}),
		})
	}
	return append(steps, Step{
		Title: "Find out what slows down the " + verb(slow, "disk", "disks") + " of " + list(slow) + ".",
		Text:  "Look for other programs that write to it, an exhausted I/O allowance, and errors in the kernel's log.",
	})
}

// Redact removes from a survey what only users with the root role may see: the names of clients, and error texts that
// can name files, buckets and key services.
func Redact(survey *keelsonv1.SurveyResponse) {
	for _, m := range survey.GetMembers() {
		for _, contact := range m.GetReport().GetContacts() {
			if contact.GetRedialFailure() != "" {
				contact.RedialFailure = "shown only to the root role"
			}
		}
		for _, p := range m.GetReport().GetProblems() {
			p.Subject = ""
			switch base.ProblemKind(p.GetKind()) {
			case base.ProblemBackups, base.ProblemDamage, base.ProblemKeySource, base.ProblemTLSFiles:
				p.Text = ""
			default:
			}
		}
	}
	for _, peer := range survey.GetAutopilot().GetPeers() {
		peer.Kept = nil
	}
}
