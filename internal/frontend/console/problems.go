package console

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
)

// Levels of a problem. "bad" sorts first.
const (
	levelCritical = "bad"
	levelWarning  = "warn"
)

const (
	farBehind        = 10_000 // entries
	nearlyFull       = 80     // percent of the quota
	manyElections    = 3
	manyElectionsFor = 10 * time.Minute
)

// problem is something that an operator may have to act on.
type problem struct {
	Level    string `json:"level"`
	Short    string `json:"short"` // for the navigation
	Sentence string `json:"sentence"`
	Context  string `json:"context"`
	Steps    []step `json:"steps"`
	Space    bool   `json:"space,omitempty"` // the page should also show space usage
}

// step is one step toward fixing a problem.
type step struct {
	Title   string `json:"title"`
	Text    string `json:"text"`
	Command string `json:"command,omitempty"`
	Action  string `json:"action,omitempty"` // the API route that is equivalent to Command
}

// statusCommand returns an etcdctl command that lists all endpoints explicitly, because --cluster
// needs a leader.
func (o *overview) statusCommand() string {
	var urls []string
	for _, m := range o.Members {
		if m.started {
			urls = append(urls, shellWord(m.URL))
		}
	}
	return "etcdctl endpoint status -w table --endpoints " + strings.Join(urls, ",")
}

// problems applies all rules and returns the problems found, most urgent first.
func (o *overview) problems() []problem {
	all := []problem{}
	rules := []func() []problem{o.noLeader, o.corrupt, o.full, o.missing, o.behind, o.reported, o.elections}
	for _, rule := range rules {
		all = append(all, rule()...)
	}
	slices.SortStableFunc(all, func(a, b problem) int { return cmp.Compare(a.Level, b.Level) })
	return all
}

// lasting returns a phrase such as " for 7 minutes", or "" if the start time is not known.
func (o *overview) lasting(since int64) string {
	if since == 0 || o.Now-since < 1000 {
		return ""
	}
	return " for " + strings.TrimSpace(humanize.RelTime(time.UnixMilli(since), time.UnixMilli(o.Now), "", ""))
}

// voters returns the number of voting members and the names of the unresponsive ones.
func (o *overview) voters() (n int, silent []string) {
	for _, m := range o.Members {
		if !m.Learner {
			n++
			if !m.Responds {
				silent = append(silent, m.Name)
			}
		}
	}
	return n, silent
}

func (o *overview) noLeader() []problem {
	if o.leader != nil {
		return nil
	}
	if !slices.ContainsFunc(o.Members, func(m *member) bool { return m.Responds && m.Seen > 0 }) {
		return []problem{
			{
				Level:    levelWarning,
				Short:    "Status unknown",
				Sentence: "No member has reported its status.",
				Context:  "etcd may restrict this information to users with the root role.",
				Steps:    []step{{Title: "Query the members directly.", Command: o.statusCommand()}},
			},
		}
	}
	since := int64(0)
	if e := o.lastEvent(func(e *keelsonv1.Event) bool { return e.Kind == keelsonv1.Event_LEADER }); e.GetMemberId() == 0 {
		since = e.GetUnixMs()
	}
	voters, silent := o.voters()
	p := problem{
		Level:    levelCritical,
		Short:    "No leader",
		Sentence: "No leader" + o.lasting(since) + ": the cluster cannot accept writes.",
		Context:  fmt.Sprintf("At least %d of %d members must be running and able to reach each other.", voters/2+1, voters),
		Steps: []step{
			{
				Title:   "Find the members that are down, and start them.",
				Text:    "No data is lost if they come back. This command shows which members respond.",
				Command: o.statusCommand(),
			},
		},
	}
	if len(silent) > 0 {
		p.Context = "No response from " + english.WordSeries(silent, "and") + ". " + p.Context
		p.Steps = append(p.Steps, step{
			Title: "If they are permanently lost, recover from a surviving member.", Command: "etcdutl recover DATA-DIRECTORY",
			Text: "Run this on a member that still has its data. It changes nothing and reports what may be lost.",
		})
	}
	return []problem{p}
}

// alarmText matches an alarm in the errors of a Status response, in etcd's format. We parse these
// because listing alarms requires a leader.
var alarmText = regexp.MustCompile(`(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)`)

// alarm returns the members that have an alarm of the given kind, and when it was raised.
func (o *overview) alarm(kind string) (members []uint64, since int64) {
	for _, m := range o.Members {
		for _, text := range m.errors {
			if found := alarmText.FindStringSubmatch(text); found != nil && found[2] == kind {
				id, _ := strconv.ParseUint(found[1], 10, 64) // 0 if the alarm names no member
				members = append(members, id)
			}
		}
	}
	e := o.lastEvent(func(e *keelsonv1.Event) bool { return e.Alarm == kind })
	if e.GetKind() == keelsonv1.Event_ALARM_RAISED {
		since = e.UnixMs
	}
	slices.Sort(members)
	return slices.Compact(members), since
}

func (o *overview) corrupt() (all []problem) {
	members, _ := o.alarm("CORRUPT")
	for _, id := range members {
		p := problem{
			Level:    levelCritical,
			Short:    "Data differs",
			Sentence: "The members hold different data.",
			Context:  "Reads and writes are rejected until the alarm is disarmed.",
			Steps: []step{
				{
					Title:   "Compare the members.",
					Text:    "Members with the same hash at the same revision have the same data.",
					Command: "etcdctl endpoint hashkv --cluster -w table",
				},
			},
		}
		if m := o.member(id); m != nil && len(o.Members) > 1 {
			p.Sentence = m.Name + " has different data from the rest of the cluster."
			p.Steps = append(
				p.Steps,
				step{
					Title:   "Remove " + m.Name + " if it is the one that differs.",
					Text:    "Add it again later, with an empty data directory.",
					Command: "etcdctl member remove " + m.ID,
				},
			)
		}
		p.Steps = append(p.Steps, step{"Allow requests again.", "Do this last.", "etcdctl alarm disarm", "disarm"})
		all = append(all, p)
	}
	return all
}

func (o *overview) full() []problem {
	defrag := step{
		Title:   "Return the freed space to the file system.",
		Text:    "Members keep serving requests while this runs.",
		Command: "etcdctl defrag --cluster",
	}
	var percent, quota int64
	for _, m := range o.Members {
		counted := m.InUse // etcd counts its whole file
		if m.Responds && !m.Keelson {
			counted, defrag.Text = m.Disk, "Each etcd member stops responding while it defragments."
		}
		if m.Responds && m.Quota > 0 && counted*100/m.Quota >= percent {
			percent, quota = counted*100/m.Quota, m.Quota
		}
	}
	compact := step{
		"Permanently remove all old versions.",
		"Current values are not affected, but earlier changes can no longer be undone.",
		fmt.Sprintf("etcdctl compact %d", o.Revision),
		"compact",
	}
	lasting := step{
		Title: "Prevent it from happening again.",
		Text: "If history filled the database, set --auto-compaction-retention. " +
			"If live keys did, delete some or raise --quota-backend-bytes.",
	}
	if members, since := o.alarm("NOSPACE"); len(members) > 0 {
		p := problem{
			Level:    levelCritical,
			Short:    "No writes",
			Sentence: "The database is full, so writes are being rejected.",
			Context:  "Reads and deletes still work.",
			Space:    true,
			Steps: []step{
				compact,
				defrag,
				{
					"Allow writes again.",
					"If the database is still full, the alarm is raised again.",
					"etcdctl alarm disarm",
					"disarm",
				},
				lasting,
			},
		}
		if corrupt, _ := o.alarm("CORRUPT"); len(corrupt) > 0 { // "alarm disarm" would clear CORRUPT too
			p.Steps = []step{compact, defrag, lasting}
		}
		if d := o.lasting(since); d != "" {
			p.Context += " The alarm has been active" + d + "."
		}
		return []problem{p}
	}
	if percent < nearlyFull {
		return nil
	}
	return []problem{{
		Level: levelWarning, Short: "Nearly full", Sentence: fmt.Sprintf("The database is %d %% full.", percent), Space: true,
		Context: "Writes will be rejected when it reaches " + humanize.Bytes(uint64(quota)) + ".",
		Steps:   []step{compact, defrag, lasting},
	}}
}

func (o *overview) missing() (all []problem) {
	voters, silent := o.voters()
	spare := voters - len(silent) - (voters/2 + 1)
	nospace, _ := o.alarm("NOSPACE")
	corrupt, _ := o.alarm("CORRUPT")
	for _, m := range o.Members {
		if m.Responds {
			continue
		}
		p := problem{
			Level:    levelWarning,
			Short:    m.Name + " unreachable",
			Sentence: m.Name + " is not responding.",
			Steps: []step{
				{
					Title: "Check the member's health.",
					Text: "Then read its log on " + m.Address + ". The console received this error: " + printable(
						shorten(m.failure, 200),
					),
					Command: "etcdctl endpoint health --endpoints " + shellWord(m.URL),
				},
			},
		}
		if o.leader != nil && o.Now-m.Since > time.Minute.Milliseconds() {
			p.Steps = append(
				p.Steps,
				step{
					Title:   "If the member is permanently lost, remove it.",
					Text:    "Then add a new member.",
					Command: "etcdctl member remove " + m.ID,
				},
			)
		}
		if !m.started {
			p.Sentence = "Member " + m.Name + " was added but has not started."
			p.Steps[0] = step{
				Title:   "Start it on " + m.Address + ".",
				Text:    "Use --initial-cluster-state=existing, and list all members in --initial-cluster.",
				Command: "etcdctl member list",
			}
		} else if d := o.lasting(m.Since); d != "" {
			p.Sentence = m.Name + " has not responded" + d + "."
		}
		if o.leader != nil && o.leader.Responds && spare >= 0 && len(nospace)+len(corrupt) == 0 {
			p.Sentence += " Reads and writes still work."
		}
		switch {
		case spare == 0:
			p.Context = "If one more member fails, writes will stop."
		case spare > 0:
			p.Context = fmt.Sprintf("Writes will stop if %d more members fail.", spare+1)
		case o.leader != nil:
			p.Context = "The cluster still has a leader, so this member may be unreachable only from the console."
		}
		all = append(all, p)
	}
	return all
}

var plainWord = regexp.MustCompile(`^[\w./:@-]+$`)

// shellWord quotes text for a POSIX shell.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

func (o *overview) behind() (all []problem) {
	for _, m := range o.Members {
		p := problem{
			Level:    levelWarning,
			Short:    m.Name + " is behind",
			Sentence: fmt.Sprintf("%s is %s entries behind the leader.", m.Name, humanize.Comma(int64(m.Behind))),
			Context:  "Its clients may see higher latency or stale data.",
			Steps: []step{
				{
					Title:   "See whether it catches up.",
					Text:    "If it does not, check the disk and the network on " + m.Address + ".",
					Command: o.statusCommand(),
				},
			},
		}
		cutOff := o.leader != nil && m.Seen > 0 && m.leader == 0
		if cutOff {
			p.Short, p.Sentence = m.Name+" is cut off", m.Name+" is running but cannot reach the leader."
		}
		if m.Responds && (cutOff || m.Behind >= farBehind) {
			all = append(all, p)
		}
	}
	return all
}

// reported returns the problems that members report about themselves.
func (o *overview) reported() (all []problem) {
	for _, m := range o.Members {
		for _, r := range m.reported {
			if r.Kind != base.ProblemNoMajority { // the noLeader and behind rules already cover this kind
				all = append(all, m.explain(r))
			}
		}
	}
	return all
}

// explain chooses a headline and a remedy based on the problem's kind. The member's own text is shown
// below the headline, and is never interpreted.
func (m *member) explain(r base.Problem) problem {
	p := problem{Level: levelWarning, Short: "Check " + m.Name, Sentence: m.Name + " reports a problem."}
	if text := []rune(printable(r.Text)); len(text) > 0 {
		p.Context = strings.ToUpper(string(text[0])) + string(text[1:]) + "."
	}
	next := step{
		Title:   "Check the host " + m.Address + ".",
		Text:    "This command lists the requests that were delayed.",
		Command: "etcdctl slow --endpoints " + shellWord(m.URL),
	}
	switch r.Kind {
	case base.ProblemDiskFull:
		p.Level, p.Short, p.Space = levelCritical, "Disk full", true
		p.Sentence = m.Name + " is out of disk space."
		next = step{
			Title:   "Free up disk space on " + m.Address + ".",
			Text:    "Writes resume as soon as space is available. This command shows which keys use the most.",
			Command: "etcdctl du",
		}
	case base.ProblemNotFollowing:
		p.Level, p.Sentence = levelCritical, m.Name+" cannot process writes."
	case base.ProblemWithdrawn:
		p.Sentence = m.Name + " has stopped serving clients."
	case base.ProblemOtherKeys, base.ProblemOtherGeneration:
		p.Level, p.Sentence = levelCritical, m.Name+" and another member have different data."
		next = step{
			Title:   "Replace the members that have the wrong data.",
			Text:    "Copy their data directories first. This command shows which members agree.",
			Command: "etcdctl endpoint hashkv --cluster",
		}
	case base.ProblemDiskSlow:
		p.Sentence = m.Name + " has a slow disk."
	case base.ProblemPaused:
		p.Sentence = m.Name + " was recently paused."
	case base.ProblemMemoryLow:
		p.Sentence = m.Name + " needs more memory."
		next = step{
			Title:   "Raise the memory limit on " + m.Address + ", or delete keys and compact the history.",
			Text:    "Memory use grows with the number of keys and revisions. This command shows where they are.",
			Command: "etcdctl du",
		}
	case base.ProblemCertificate:
		p.Sentence = m.Name + " needs a new certificate."
		next = step{
			Title:   "Replace the certificate and its key on " + m.Address + ".",
			Text:    "New connections use the new files without a restart. Then verify that the member is healthy.",
			Command: "etcdctl endpoint health --endpoints " + shellWord(m.URL),
		}
	}
	p.Steps = []step{next}
	return p
}

func (o *overview) elections() []problem {
	n := 0
	for _, h := range o.Events {
		if h.Mark != "" && o.Now-h.Time <= manyElectionsFor.Milliseconds() {
			n++
		}
	}
	if n <= manyElections {
		return nil
	}
	return []problem{
		{
			Level:    levelWarning,
			Short:    "Leader changes",
			Sentence: fmt.Sprintf("The leader changed %d times in %.0f minutes.", n, manyElectionsFor.Minutes()),
			Context:  "Writes are delayed during each election.",
			Steps: []step{
				{
					Title:   "Look for a slow disk or network.",
					Text:    "If the members are far apart, raise --election-timeout.",
					Command: "etcdctl slow",
				},
			},
		},
	}
}
