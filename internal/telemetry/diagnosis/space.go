package diagnosis

import (
	"fmt"
	"slices"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
)

const (
	// nearlyFullPercent is the share of the quota at which members begin to warn in their logs too.
	nearlyFullPercent = 80
	// A compaction is the remedy if it would leave at most relievedPercent of the quota in use.
	relievedPercent = 75
	// A disk is nearly full if it has less than both lowDiskBytes and lowDiskPercent of its size free.
	lowDiskBytes   = 512 << 20
	lowDiskPercent = 10

	alarmNoSpace = "NOSPACE"
	alarmCorrupt = "CORRUPT"
)

// alarms returns the alarms of a kind, or all alarms if the kind is "". It believes the member that has applied the
// most entries, because a member that is cut off does not learn that an alarm was disarmed.
func (c *cluster) alarms(kind string) []*keelsonv1.ReportedAlarm {
	var newest *keelsonv1.MemberReport
	for _, m := range c.members {
		if m.Report != nil && m.Report.GetAppliedIndex() >= newest.GetAppliedIndex() {
			newest = m.Report
		}
	}
	return slices.DeleteFunc(slices.Clone(newest.GetAlarms()), func(a *keelsonv1.ReportedAlarm) bool {
		return kind != "" && a.GetKind() != kind
	})
}

func (c *cluster) checkCorruption() {
	for _, alarm := range c.alarms(alarmCorrupt) {
		p := Problem{
			Kind: Corrupt, Level: Critical, Short: "Data differs",
			Context: "Reads and writes are rejected until the alarm is disarmed.",
			Steps: []Step{{
				Title:   "Compare the members.",
				Text:    "Members with the same hash at the same revision have the same data.",
				Command: "etcdctl endpoint hashkv --cluster -w table",
			}},
		}
		disarm := Step{Title: "Allow requests again.", Text: "Do this last.", Command: "etcdctl alarm disarm", Action: Disarm}
		m := c.member(alarm.GetMemberId())
		if m == nil || len(c.members) == 1 {
			p.Steps = append(p.Steps, disarm)
			c.add(p, "the CORRUPT alarm is raised")
			continue
		}
		p.Steps = append(p.Steps, Step{
			Title:   "If " + m.Name + " is the one that differs, copy its data directory and remove it.",
			Text:    "Add it again later, with an empty data directory.",
			Command: "etcdctl member remove " + c.reference(m), LastResort: true,
		}, disarm)
		c.add(p, m.Name+" has different data from the rest of the cluster", m)
	}
}

// Used returns the bytes that count toward a member's quota. etcd counts its whole file.
func (m *Member) Used() int64 {
	if m.Etcd {
		return m.Report.GetDbSize()
	}
	return m.Report.GetDbSizeInUse()
}

func (m *Member) percentUsed() int64 {
	if m.quota <= 0 {
		return 0
	}
	return int64(100 * float64(m.Used()) / float64(m.quota))
}

// quotaOf returns a member's quota, or 0 if it is unknown. etcd before 3.6 does not report its quota, so such a member
// is assumed to have the same one as the others.
func (c *cluster) quotaOf(m *Member) int64 {
	quota := m.Report.GetQuota()
	if quota > 0 || !m.Etcd || m.Report == nil {
		return quota
	}
	for _, other := range c.members {
		quota = max(quota, other.Report.GetQuota())
	}
	return quota
}

// unmeasured returns the running etcd members of which it is unknown how close they are to their quota.
func (c *cluster) unmeasured() []*Member {
	return filter(c.members, func(m *Member) bool { return m.Etcd && !m.isMissing() && m.quota == 0 })
}

// fullest returns the member that is closest to its quota, or nil if no member has reported.
func (c *cluster) fullest() (fullest *Member) {
	for _, m := range c.members {
		if m.Report == nil {
			continue
		}
		if fullest == nil || m.percentUsed() > fullest.percentUsed() {
			fullest = m
		}
	}
	return fullest
}

func (c *cluster) checkQuota() {
	m, alarms := c.fullest(), c.alarms(alarmNoSpace)
	if m == nil || len(alarms) == 0 && m.percentUsed() < nearlyFullPercent {
		return
	}
	if len(alarms) == 0 {
		cause, steps := c.relieve(m)
		c.add(Problem{
			Kind: QuotaNearlyFull, Level: Warning, Short: "Nearly full", Steps: steps,
			Context: cause + "Writes will be rejected at " + size(m.quota) + ".",
		}, fmt.Sprintf("the database has reached %d%% of its quota", m.percentUsed()))
		return
	}

	p := Problem{Kind: QuotaFull, Level: Critical, Short: "No writes", Context: "Reads and deletes still work."}
	clause := "the NOSPACE alarm is still raised"
	// If an etcd member's quota is unknown, only the alarm shows that it is the full one.
	isFull := m.percentUsed() >= nearlyFullPercent
	for _, alarm := range alarms {
		if named := c.member(alarm.GetMemberId()); named != nil && named.Etcd && named.Report.GetQuota() == 0 {
			m, isFull = named, true
		}
	}
	if isFull {
		cause, steps := c.relieve(m)
		clause, p.Context, p.Steps = "the database has reached its quota", cause+p.Context, steps
	}
	switch {
	case !slices.ContainsFunc(alarms, func(a *keelsonv1.ReportedAlarm) bool { return !a.GetClearsItself() }):
		p.Context += " Writes resume by themselves once there is free space."
		if len(p.Steps) == 0 {
			p.Steps = []Step{{Title: "Check again in 15 seconds."}}
		}
	case len(c.alarms(alarmCorrupt)) == 0: // The command would disarm that alarm too.
		p.Steps = append(p.Steps, Step{
			Title: "Allow writes again.", Text: "If the database is still full, the alarm is raised again.",
			Command: "etcdctl alarm disarm", Action: Disarm,
		})
	}
	c.add(p, clause)
}

// relieve returns a sentence, with a trailing space, that says what fills a member's quota, and the steps that help.
func (c *cluster) relieve(m *Member) (cause string, steps []Step) {
	r := m.Report
	compact := Step{
		Title:   "Remove the old versions of all keys.",
		Text:    "Current values are not affected, but earlier changes can no longer be read or undone.",
		Command: fmt.Sprintf("etcdctl compact %d", c.revision()), Action: Compact,
	}
	retention := Step{
		Title: "Keep it from happening again.",
		Text:  "Start the members with --auto-compaction-retention=1h, unless a client such as Kubernetes compacts.",
	}
	if r.GetAutoCompaction() != "" {
		retention.Text = "Shorten --auto-compaction-retention, or raise --quota-backend-bytes."
	}
	grow := Step{Title: "Raise --quota-backend-bytes, and restart the members one at a time."}
	if r.GetQuota() > 0 {
		grow.Text = fmt.Sprintf("For twice the space, use --quota-backend-bytes=%d.", 2*r.GetQuota())
	}

	switch live := r.GetDbSizeInUse() - r.GetHistoryBytes(); {
	case r == nil || r.HistoryBytes == nil:
		grow.Title = "If current values fill the database, raise --quota-backend-bytes."
		steps = []Step{compact, retention, grow}
	case float64(live) <= float64(r.GetQuota())*relievedPercent/100:
		cause = fmt.Sprintf("Old versions of keys take %s of %s. ", size(r.GetHistoryBytes()), size(r.GetDbSizeInUse()))
		steps = []Step{compact, retention}
	default:
		cause = fmt.Sprintf("Current values take %s of %s, so a compaction alone does not help. ",
			size(live), size(r.GetDbSizeInUse()))
		steps = []Step{grow, {
			Title: "Alternatively, delete keys that you do not need, and check again.",
			Text:  "Deleted keys take space until the next compaction.", Command: "etcdctl du", LastResort: true,
		}}
	}
	steps = slices.Insert(steps, 1, c.defragmentSteps()...)
	backupsFail := slices.ContainsFunc(c.members, func(m *Member) bool { return m.reports(base.ProblemBackups) })
	if backupsFail && steps[0].Action == Compact {
		steps[0].Text += " Changes that have not been backed up yet may then be missing from the backups for good."
		steps[0].LastResort = true
		steps = slices.Insert(steps, 0, Step{
			Title: "First repair the backups, or else raise --quota-backend-bytes and restart the members one at a time.",
			Text:  "The history that a compaction removes is still needed for the backups.",
		})
	}
	return cause, steps
}

// defragmentSteps returns the steps that shrink the files of the etcd members. Keelson does that in the background.
func (c *cluster) defragmentSteps() (steps []Step) {
	etcd := filter(c.members, func(m *Member) bool { return m.Etcd })
	if voters := filter(etcd, (*Member).isVoter); len(voters) > 0 {
		step := Step{
			Title:   "Defragment the members that run etcd.",
			Text:    "Each of them stops responding while it does so.",
			Command: "etcdctl defrag --endpoints " + endpoints(voters),
		}
		if slices.ContainsFunc(voters, func(m *Member) bool { return m.Report == nil }) {
			step.Text += " Run this on a machine that can reach them."
		}
		steps = append(steps, step)
	}
	if learners := filter(etcd, func(m *Member) bool { return !m.isVoter() }); len(learners) > 0 {
		steps = append(steps, Step{
			Title:   "Stop " + list(learners) + ", run this on the machine, and start the member again.",
			Text:    "A learner that runs etcd cannot be defragmented while it runs. Use etcd's own etcdutl.",
			Command: "etcdutl defrag --data-dir DATA-DIRECTORY",
		})
	}
	return steps
}

func (c *cluster) checkDiskSpace() {
	for _, m := range c.members {
		free, total := m.Report.GetResources().GetDiskFreeBytes(), m.Report.GetResources().GetDiskBytes()
		if total == 0 || free >= lowDiskBytes || free >= total/100*lowDiskPercent || m.State == Impaired {
			continue
		}
		clause := fmt.Sprintf("%s has only %s of free disk space", m.Name, size(free))
		if free == 0 {
			clause = m.Name + " has no free disk space"
		}
		c.add(Problem{
			Kind: DiskNearlyFull, Level: Warning, Short: "Disk nearly full",
			Context: "It stops storing writes when its files have to grow.", Steps: []Step{freeDiskStep([]*Member{m})},
		}, clause, m)
	}
}

func freeDiskStep(members []*Member) Step {
	return Step{
		Title: "Free up space on the " + verb(members, "disk", "disks") + " of " + list(members) + ".",
		Text: "Delete other files or enlarge the volume, but delete nothing in the directory named member. " +
			"No restart is needed.",
	}
}
