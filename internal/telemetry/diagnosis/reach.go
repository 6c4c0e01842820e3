package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/safetext"
)

const (
	// RemovalDelay is how long the leader must have heard nothing from a member before its removal is mentioned.
	RemovalDelay = time.Minute

	farBehind     = 10_000 // entries
	manyElections = 4      // in ten minutes
)

func (c *cluster) checkEndpoints() {
	foreign := c.survey.GetForeignEndpoints()
	if len(foreign) == 0 {
		return
	}
	strangers := safetext.Escape(english.WordSeries(foreign, "and"))
	c.add(Problem{
		Kind: OtherCluster, Level: Critical, Short: "Several clusters",
		Context: "Clients that use these endpoints see different data from one request to the next. " +
			"The rest of this report describes cluster " + hexID(c.survey.GetClusterId()) + ".",
		Steps: []Step{{Title: "Correct the list of endpoints, or stop the members that do not belong to the cluster."}},
	}, strangers+english.PluralWord(len(foreign), " belongs", " belong")+" to a different cluster")
}

func (c *cluster) checkRemoved() {
	for _, endpoint := range c.survey.GetRemovedEndpoints() {
		c.add(Problem{
			Kind: MemberRemoved, Level: Warning, Short: "Removed member runs",
			Context: "Clients that use it get errors, or stale data if they allow that.",
			Steps:   []Step{{Title: "Stop it, and take it out of your clients' endpoints."}},
		}, "the member at "+safetext.Escape(endpoint)+" has been removed and still runs")
	}
}

// checkLeader explains why there is no leader.
func (c *cluster) checkLeader() {
	if c.leader != nil || len(c.members) == 0 {
		return
	}
	if !slices.ContainsFunc(c.members, func(m *Member) bool { return m.Report != nil }) {
		c.add(Problem{
			Kind: Unknown, Level: Warning, Short: "Status unknown",
			Context: "etcd may reveal it only to users with the root role.",
			Steps:   []Step{{Title: "Try again as a user with the root role."}},
		}, "no member has reported its status")
		return
	}
	voters := c.voters()
	missing := filter(voters, func(m *Member) bool { return m.isMissing() || m.Report == nil && isIdle(c.peerOf(m)) })
	if len(voters)-len(missing) < quorum(len(voters)) {
		c.explainNoMajority(missing)
		return
	}
	var start []Step
	if len(missing) > 0 {
		start = []Step{{Title: "Bring back " + list(missing) + ".", Text: c.sentence(c.describeMissing(missing))}}
	}
	impaired := inState(voters, Impaired)
	if len(voters)-len(missing)-len(impaired) < quorum(len(voters)) {
		return // The members' own problems say why.
	}
	running := filter(voters, func(m *Member) bool { return !slices.Contains(missing, m) })
	connected := func(m *Member) bool { return len(running)-len(filter(running, m.misses)) >= quorum(len(voters)) }
	if !slices.ContainsFunc(running, connected) {
		c.add(Problem{
			Kind: Partition, Level: Critical, Short: "No leader",
			Context: "There is no leader until a majority of them is connected." + c.failures(running),
			Steps:   append([]Step{c.networkStep(running)}, start...),
		}, list(running)+" are running but cannot reach each other", running...)
		return
	}
	clause := "the members are electing a leader"
	if len(missing) > 0 {
		clause = c.describeMissing(missing) + ", and the others are electing a leader"
	}
	c.add(Problem{
		Kind: NoLeader, Level: Critical, Short: "No leader", Context: "An election normally takes a few seconds.",
		Steps: slices.Concat([]Step{{Title: "Check again in a few seconds."}}, start, []Step{{
			Title: "If it lasts, look for a slow disk or network in the members' logs.",
			Text:  "If the members are far apart, raise --election-timeout.",
		}}),
	}, clause, missing...)
}

func (c *cluster) explainNoMajority(missing []*Member) {
	voters := len(c.voters())
	p := Problem{
		Kind: NoMajority, Level: Critical, Short: "No majority",
		Context: fmt.Sprintf("At least %d of the %d voters must run and reach each other.%s",
			quorum(voters), voters, c.failures(missing)),
	}
	silent := filter(missing, func(m *Member) bool { return m.State == Unreachable || m.State == Unchecked })
	if len(silent) >= quorum(voters) {
		p.Context += fmt.Sprintf(" If it is only %s that is cut off, %s may still be serving.",
			list(filter(c.members, func(m *Member) bool { return m.Report != nil })), list(silent))
		p.Steps = append(p.Steps, Step{
			Title:   "Ask " + list(silent) + " from a machine that can reach them.",
			Command: "etcdctl cluster status --endpoints " + endpoints(silent),
		})
	}
	if down := slices.Concat(inState(missing, Down), inState(missing, NotStarted)); len(down) > 0 {
		p.Steps = append(p.Steps, Step{
			Title: "Start " + list(down) + ".", Text: "No data is lost if " + verb(down, "it comes", "they come") + " back.",
		})
	}
	if len(silent) > 0 {
		p.Steps = append(p.Steps, c.reachStep(silent))
	}
	running := filter(c.members, func(m *Member) bool { return m.Report != nil })
	if slices.ContainsFunc(running, func(m *Member) bool { return slices.ContainsFunc(running, m.misses) }) {
		p.Context += " The members that run cannot all reach each other either."
		p.Steps = append(p.Steps, c.networkStep(running))
	}
	recovery := Step{
		Title: "Only if " + verb(missing, "its disk is", "their disks are") +
			" lost for good, recover the cluster from what is left.",
		Text: "Stop a surviving member, and run this on its machine. It reports what may be lost, " +
			"and changes nothing until you confirm.",
		Command: "etcdutl recover DATA-DIRECTORY", LastResort: true,
	}
	if c.survey.GetAutopilot() != nil {
		recovery.Text = "All machines must be running, with empty disks if need be. " +
			"The command reports what may be lost, and asks before it acts."
		recovery.Command = "etcdctl cluster recover"
	}
	p.Steps = append(p.Steps, recovery)
	c.add(p, c.describeMissing(missing)+", so there is no majority", missing...)
}

// describeMissing returns a clause such as "m2 and m3 are down".
func (c *cluster) describeMissing(missing []*Member) string {
	if len(inState(missing, Down)) == len(missing) {
		return list(missing) + verb(missing, " is down", " are down")
	}
	if len(inState(missing, Waiting)) == len(missing) {
		return list(missing) + verb(missing, " is", " are") + " waiting to join"
	}
	return list(missing) + verb(missing, " does not respond", " do not respond")
}

// failures returns a sentence, with a leading space, for each member whose failure to respond has a notable cause.
func (c *cluster) failures(members []*Member) string {
	var b strings.Builder
	for _, m := range members {
		if isIdle(c.peerOf(m)) && m.Report == nil {
			continue // It responds to autopilot, and merely runs no member.
		}
		failure := fmt.Sprintf("%.200s", safetext.Escape(m.surveyed.GetFailure()))
		if !strings.HasSuffix(failure, "?") {
			failure += "."
		}
		switch m.surveyed.GetReach() {
		case keelsonv1.SurveyedMember_UNRESOLVED:
			fmt.Fprintf(&b, " The host name of %s, %s, does not resolve.", m.Name, m.Host)
		case keelsonv1.SurveyedMember_TLS_FAILED:
			fmt.Fprintf(&b, " The TLS handshake with %s fails: %s", m.Name, failure)
		case keelsonv1.SurveyedMember_STRANGER:
			fmt.Fprintf(&b, " Something else responds at the address of %s: %s", m.Name, failure)
		case keelsonv1.SurveyedMember_FAILED:
			fmt.Fprintf(&b, " Asking %s fails: %s", m.Name, failure)
		default:
		}
	}
	return b.String()
}

// reachStep returns the step for members that may or may not be running.
func (c *cluster) reachStep(members []*Member) Step {
	if slices.ContainsFunc(members, failsTLS) {
		return certificateStep
	}
	if len(inState(members, Unchecked)) == len(members) {
		return Step{
			Title: "Start " + list(members) + verb(members, " if it is", " if they are") + " not running.",
			Text:  "Otherwise, check the network to " + peerURLs(members) + ".",
		}
	}
	return Step{
		Title: fmt.Sprintf("Check the %s of %s, and the network to %s.",
			verb(members, "machine", "machines"), list(members), verb(members, "it", "them")),
		Text: "A machine that is off, a frozen process and a firewall that drops packets all look like this. " +
			"The peer " + verb(members, "URL is ", "URLs are ") + peerURLs(members) + ".",
	}
}

// networkStep returns the step for members that are known to be running.
func (c *cluster) networkStep(members []*Member) Step {
	if slices.ContainsFunc(members, failsTLS) {
		return certificateStep
	}
	return Step{
		Title: "Repair the network between the members.",
		Text: "Check routes, firewalls and peer certificates, in both directions, for " + peerURLs(members) + ". " +
			"The members reconnect by themselves.",
	}
}

func failsTLS(m *Member) bool { return m.surveyed.GetReach() == keelsonv1.SurveyedMember_TLS_FAILED }

var certificateStep = Step{
	Title:   "Replace the peer certificate or the CA file that is wrong.",
	Text:    "The members use the new files without a restart.",
	Command: "etcdctl tls status --cluster",
}

func peerURLs(members []*Member) string {
	var urls []string
	for _, m := range members {
		urls = append(urls, m.surveyed.GetPeerUrls()...)
	}
	return safetext.Escape(english.WordSeries(urls, "and"))
}

// endpoints returns a value for --endpoints.
func endpoints(members []*Member) string {
	var urls []string
	for _, m := range members {
		if m.URL != "" {
			urls = append(urls, m.URL)
		}
	}
	return shellWord(strings.Join(urls, ","))
}

// checkMembers reports the members that do not serve although there is a leader.
func (c *cluster) checkMembers() {
	if c.leader == nil {
		return
	}
	for _, m := range c.members {
		switch m.State {
		case Down, Unreachable, NotStarted:
			c.explainMissing(m)
		case CutOff:
			c.add(Problem{
				Kind: Partition, Level: Warning, Short: m.Name + " cut off",
				Context: "It is running, but its clients get errors, or stale data if they allow that." + c.failures([]*Member{m}),
				Steps:   []Step{c.networkStep([]*Member{m, c.leader})},
			}, m.Name+" is cut off from the leader", m)
		case Starting, Waiting:
			c.explainClosed(m)
		default:
		}
	}
	if unchecked := inState(c.members, Unchecked); len(unchecked) > 0 {
		c.add(Problem{
			Kind: Unknown, Level: Warning, Short: "Members unchecked",
			Context: "There is a leader, so a majority is running. etcd cannot ask the other members on a client's behalf." +
				c.failures(unchecked),
			Steps: []Step{{
				Title:   "Check " + list(unchecked) + " from a machine that can reach " + verb(unchecked, "it.", "them."),
				Command: "etcdctl endpoint health --endpoints " + endpoints(unchecked),
			}},
		}, list(unchecked)+" cannot be reached from here", unchecked...)
	}
}

func (c *cluster) explainMissing(m *Member) {
	p := Problem{Kind: MemberDown, Level: Warning, Short: m.Name + " " + string(m.State)}
	lasting := ""
	if m.SilentMs > 0 {
		lasting = " for " + duration(milliseconds(m.SilentMs))
	}
	var clause string
	switch {
	case m.State == NotStarted:
		p.Kind, clause = MemberNew, "member "+m.Name+" was added but has not started"
		p.Steps = []Step{{
			Title: "Start it on " + m.Host + ".",
			Text:  "Use --initial-cluster-state=existing, and list all members in --initial-cluster.",
		}}
		if c.survey.GetAutopilot() != nil {
			p.Steps[0].Text = ""
		}
	case m.State == Down:
		clause = m.Name + " is down"
		if lasting != "" {
			clause = m.Name + " has been down" + lasting
		}
		p.Context = "Its machine responds, but nothing listens on its peer port."
		p.Steps = []Step{{
			Title: "Start " + m.Name + " on " + m.Host + ".",
			Text:  "Its log says why it stopped. It catches up by itself.",
		}}
	default:
		clause = m.Name + " does not respond"
		if lasting != "" {
			clause = m.Name + " has not responded" + lasting
		}
		p.Context = "No other member hears from it." + c.failures([]*Member{m})
		p.Steps = []Step{c.reachStep([]*Member{m})}
	}
	if m.isVoter() && c.spareVoters() == 0 {
		p.Context = strings.TrimSpace(p.Context + " If one more member fails, writes will stop.")
	}
	heardRecently := m.SilentMs > 0 && milliseconds(m.SilentMs) < RemovalDelay
	if milliseconds(c.leader.contact(m).GetSilentMs()) >= RemovalDelay && !heardRecently && !failsTLS(m) {
		p.Steps = append(p.Steps, c.replacementStep(m))
	}
	c.add(p, clause, m)
}

func (c *cluster) replacementStep(m *Member) Step {
	if c.survey.GetAutopilot() != nil {
		return Step{
			Title: "Only if its disk is lost for good, start it with an empty one.",
			Text:  "It joins again by itself. If the machine is gone too, put another one in its place in --peers.",

			LastResort: true,
		}
	}
	return Step{
		Title:   "Only if its disk is lost for good, remove it and add a new member.",
		Text:    "A member that was removed cannot come back with its data. Add its replacement with etcdctl member add.",
		Command: "etcdctl member remove " + c.reference(m), LastResort: true,
	}
}

// explainClosed reports a member that is in contact with the leader, but serves no clients.
func (c *cluster) explainClosed(m *Member) {
	p := Problem{Kind: MemberClosed, Level: Warning, Short: m.Name + " " + string(m.State)}
	switch reason := m.Report.GetClosed(); {
	case c.peerOf(m).GetReason() != "": // The rule for autopilot gives that reason.
	case reason != "":
		p.Context = c.sentence(safetext.Escape(reason))
		p.Steps = []Step{{Title: "Read the log of " + m.Name + " on " + m.Host + "."}}
		c.add(p, m.Name+" does not serve clients", m)
	default:
		p.Context = "It serves clients once it has caught up."
		p.Steps = []Step{{Title: "Check again in a few seconds.", Text: "If it lasts, read its log on " + m.Host + "."}}
		c.add(p, m.Name+" is starting", m)
	}
}

// checkLinks reports faults between members that both follow the leader. They do no harm until the leader changes.
func (c *cluster) checkLinks() {
	serving := inState(c.members, Serving)
	lost := func(a, b *Member) bool {
		return a.misses(b) && milliseconds(a.contact(b).GetSilentMs()) >= settleTime && !b.hasJustStarted()
	}
	halfOpen := func(a, b *Member) bool {
		return a.hears(b) && !a.contact(b).GetConnected() && b.Report != nil && !b.hasJustStarted()
	}
	for i, a := range serving {
		for _, b := range serving[i+1:] {
			switch pair := []*Member{a, b}; {
			case a.contact(b).GetRedialFailure() != "" || b.contact(a).GetRedialFailure() != "":
				failure := cmp.Or(a.contact(b).GetRedialFailure(), b.contact(a).GetRedialFailure())
				c.add(Problem{
					Kind: Kind(base.ProblemTLSFiles), Level: Warning, Short: "Check TLS files",
					Context: fmt.Sprintf("Only their old connections work, so a restart would separate them. "+
						"The error is: %.200s.", safetext.Escape(failure)),
					Steps: []Step{certificateStep},
				}, list(pair)+" cannot reconnect with their present TLS files", pair...)
			case halfOpen(a, b) || halfOpen(b, a):
				c.add(Problem{
					Kind: Partition, Level: Warning, Short: "Network fault",
					Context: "Replication still works, but snapshots and forwarded requests may fail." + c.failures(pair),
					Steps:   []Step{c.networkStep(pair)},
				}, list(pair)+" can connect in only one direction", pair...)
			case lost(a, b) || lost(b, a):
				c.add(Problem{
					Kind: Partition, Level: Warning, Short: "Network fault",
					Context: "Both reach the leader, but they may be unable to elect another one." + c.failures(pair),
					Steps:   []Step{c.networkStep(pair)},
				}, list(pair)+" cannot reach each other", pair...)
			}
		}
	}
	unreported := filter(serving, func(m *Member) bool { return m.Report == nil && !m.Etcd && !c.hasProblem(m) })
	if len(unreported) > 0 {
		c.add(Problem{
			Kind: Unknown, Level: Warning, Short: "No report",
			Context: verb(unreported, "Its", "Their") + " disk, space and certificates were not checked." +
				c.failures(unreported),
			Steps: []Step{{
				Title: "Ask again, and if it lasts, read the " + verb(unreported, "member's log.", "members' logs."),
				Text: "A certificate or key that is wrong, an overloaded machine, and a network that works in only one " +
					"direction all look like this.",
				Command: "etcdctl cluster status --endpoints " + endpoints(unreported),
			}},
		}, list(unreported)+verb(unreported, " is connected but has", " are connected but have")+" not reported",
			unreported...)
	}
}

// checkClientPorts reports members that the client was told to use, and that work but cannot be reached.
func (c *cluster) checkClientPorts() {
	blocked := filter(inState(c.members, Serving), func(m *Member) bool {
		return m.surveyed.GetEndpointFailure() != "" && !c.hasProblem(m)
	})
	if len(blocked) == 0 {
		return
	}
	c.add(Problem{
		Kind: ClientPort, Level: Warning, Short: "Endpoint unreachable",
		Context: fmt.Sprintf("The other members reach %s. The error here is: %.200s.",
			verb(blocked, "it", "them"), safetext.Escape(blocked[0].surveyed.GetEndpointFailure())),
		Steps: []Step{{
			Title: "Check the network from here to " + verb(blocked, "its client URL", "their client URLs") + ".",
			Text:  "Also check --listen-client-urls and the certificates.",

			Command: "etcdctl endpoint health --endpoints " + endpoints(blocked),
		}},
	}, list(blocked)+verb(blocked, " runs", " run")+" but cannot be reached from here", blocked...)
}

func (c *cluster) checkLag() {
	for _, m := range inState(c.members, Serving) {
		if m.Behind == nil || *m.Behind < farBehind || c.hasProblem(m) {
			continue
		}
		c.add(Problem{
			Kind: MemberBehind, Level: Warning, Short: m.Name + " behind",
			Context: "Its clients may see higher latency or stale data.",
			Steps: []Step{{
				Title: "See whether it catches up.", Text: "If it does not, check the disk and the network on " + m.Host + ".",
				Command: "etcdctl cluster status",
			}},
		}, fmt.Sprintf("%s is %s entries behind the leader", m.Name, humanize.Comma(int64(*m.Behind))), m)
	}
}

func (c *cluster) checkElections() {
	var changes int32
	for _, m := range c.members {
		changes = max(changes, m.Report.GetLeaderChanges())
	}
	if changes < manyElections {
		return
	}
	text := "If the members are far apart, raise --election-timeout."
	if paused := filter(c.members, func(m *Member) bool { return m.reports(base.ProblemPaused) }); len(paused) > 0 {
		text = list(paused) + " recently did not get enough CPU time."
	}
	c.add(Problem{
		Kind: Elections, Level: Info, Short: "Leader changes", Context: "Writes are delayed during each election.",
		Steps: []Step{{Title: "Unless you restarted members, look for a slow disk or network.", Text: text}},
	}, fmt.Sprintf("the leader has changed %d times in ten minutes", changes))
}
