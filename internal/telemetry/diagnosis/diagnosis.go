package diagnosis

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
)

// Diagnosis is the verdict on a cluster. Its JSON form is the output of `etcdctl cluster status -w json`.
type Diagnosis struct {
	// Summary is one sentence about the whole cluster. It names the most urgent problem, if there is one.
	Summary string `json:"summary"`
	// Healthy means that there is no problem of the level Warning or Critical.
	Healthy bool `json:"healthy"`
	// Writable means that the cluster has a leader and a quorum that can store entries, and that no alarm is raised.
	Writable bool `json:"writable"`
	// FailureTolerance is how many more voters the cluster can lose.
	FailureTolerance int `json:"failure_tolerance"`
	// Cluster is the cluster ID in hexadecimal, or "" if the machine that was asked has no member.
	Cluster string `json:"cluster,omitempty"`
	// Revision is the highest revision that a member has reported.
	Revision int64 `json:"revision"`
	// Members is sorted by name. With --peers, it includes the machines that are not members.
	Members []*Member `json:"members"`
	// Problems is sorted with the most urgent first.
	Problems []Problem `json:"problems"`
	Facts    []Fact    `json:"facts"`
}

// Level says how urgent a problem is.
type Level string

// The levels of problems.
const (
	Critical Level = "critical" // clients are affected now, or data is at risk
	Warning  Level = "warning"  // someone should act before it gets worse
	Info     Level = "info"     // it is over, or needs no action; the cluster still counts as healthy
)

func (l Level) rank() int { return slices.Index([]Level{Critical, Warning, Info}, l) }

// Kind identifies a rule. Programs must use it instead of the texts. The kinds that members report about themselves,
// such as "disk_full", are those of base.ProblemKind.
type Kind string

// The kinds of problems that are derived from a survey.
const (
	NoLeader        Kind = "no_leader"         // a majority is running, but has not elected a leader
	NoMajority      Kind = "no_majority"       // too few voters are running, or can reach each other
	Unknown         Kind = "unknown"           // the state of some or all members could not be determined
	MemberDown      Kind = "member_down"       // a member does not respond
	MemberNew       Kind = "member_new"        // a member was added, but has never started
	MemberClosed    Kind = "member_closed"     // a member runs, but does not serve clients
	ClientPort      Kind = "client_port"       // a member serves, but the client cannot reach its endpoint
	MemberRemoved   Kind = "member_removed"    // a member that was removed still runs at one of the client's endpoints
	MemberBehind    Kind = "member_behind"     // a member lacks many entries
	Partition       Kind = "partition"         // running members cannot reach each other
	QuotaFull       Kind = "quota_full"        // the NOSPACE alarm is raised
	QuotaNearlyFull Kind = "quota_nearly_full" // most of the quota is used
	DiskNearlyFull  Kind = "disk_nearly_full"  // a member's file system has little free space
	Corrupt         Kind = "corrupt"           // the CORRUPT alarm is raised
	Elections       Kind = "elections"         // the leader has changed often
	OtherCluster    Kind = "other_cluster"     // the client's endpoints belong to several clusters
	Autopilot       Kind = "autopilot"         // the members differ from --peers
)

// Problem is something that an operator may have to act on.
type Problem struct {
	Kind  Kind  `json:"kind"`
	Level Level `json:"level"`
	// Members names the members that have the problem. It is empty if the problem is the whole cluster's.
	Members []string `json:"members,omitempty"`
	// Short is a label of a few words, Sentence says what is wrong, and Context gives the cause and the consequences.
	Short    string `json:"short"`
	Sentence string `json:"sentence"`
	Context  string `json:"context"`
	// Steps are meant to be followed in order, until the problem is gone.
	Steps []Step `json:"steps"`

	clause string // Sentence without its capital letter and its period
}

// Step is one step toward fixing a problem.
type Step struct {
	Title string `json:"title"` // an imperative sentence
	Text  string `json:"text,omitempty"`
	// Command is a shell command, which needs the operator's usual endpoints and credentials.
	Command string `json:"command,omitempty"`
	Action  Action `json:"action,omitempty"`
	// LastResort marks a step that gives up a member or its data, and applies only if the earlier steps are impossible.
	LastResort bool `json:"last_resort,omitempty"`
}

// Action names a step that the console can carry out itself.
type Action string

// The actions.
const (
	Compact Action = "compact" // compact up to Diagnosis.Revision
	Disarm  Action = "disarm"  // disarm all alarms
)

// cluster is a survey together with what has been concluded from it so far.
type cluster struct {
	survey  *keelsonv1.SurveyResponse
	now     time.Time
	members []*Member
	leader  *Member // nil if there is none

	problems []Problem
}

// Diagnose applies all rules to a survey. It uses the current time only for the expiry of certificates.
func Diagnose(survey *keelsonv1.SurveyResponse, now time.Time) *Diagnosis {
	c := &cluster{survey: survey, now: now}
	c.placeMembers()
	// Among problems of one level, the order of the rules decides, so causes come before their symptoms.
	for _, rule := range []func(){
		c.checkEndpoints, c.checkOpen, c.checkLeader, c.checkCorruption, c.checkQuota, c.checkMembers, c.checkReported,
		c.checkRemoved, c.checkLinks, c.checkClientPorts, c.checkLag, c.checkDiskSpace, c.checkElections, c.checkPeers,
		c.checkRest,
	} {
		rule()
	}
	slices.SortStableFunc(c.problems, func(a, b Problem) int { return cmp.Compare(a.Level.rank(), b.Level.rank()) })

	d := &Diagnosis{
		Healthy:  len(c.problems) == 0 || c.problems[0].Level == Info,
		Writable: c.isWritable(),
		Revision: c.revision(),
		Members:  append(slices.Clone(c.members), c.nonMembers()...),
		Problems: append([]Problem{}, c.problems...),
		Facts:    c.facts(),
	}
	if survey.GetClusterId() != 0 {
		d.Cluster = hexID(survey.GetClusterId())
	}
	if c.leader != nil {
		d.FailureTolerance = max(c.spareVoters(), 0)
	}
	d.Summary = c.summarize(d)
	return d
}

// checkRest keeps a cluster from counting as healthy merely because no rule explains its state. That happens if the
// parts of a survey were collected on both sides of a change, or come from a later version.
func (c *cluster) checkRest() {
	if slices.ContainsFunc(c.problems, func(p Problem) bool { return p.Level != Info }) {
		return
	}
	p := Problem{
		Kind: Unknown, Level: Warning, Short: "Status unknown",
		Steps: []Step{{Title: "Check again in a few seconds.", Text: "If it lasts, read the members' logs."}},
	}
	idle := filter(slices.Concat(c.members, c.nonMembers()), func(m *Member) bool { return m.State != Serving })
	switch {
	case len(idle) > 0:
		c.add(p, list(idle)+verb(idle, " does", " do")+" not serve clients", idle...)
	case !c.isWritable():
		c.add(p, "the members' reports do not show that the cluster accepts writes")
	}
}

func (c *cluster) isWritable() bool {
	pilot := c.survey.GetAutopilot()
	if len(c.members) == 0 {
		return pilot.GetOpen() // The machine that was asked has no member, and knows only this much.
	}
	if c.leader == nil || pilot != nil && !pilot.GetOpen() || len(c.alarms("")) > 0 {
		return false
	}
	if slices.ContainsFunc(c.members, func(m *Member) bool { return m.reports(base.ProblemNoCommits) }) {
		return false
	}
	// If the members cannot be checked, the existence of a leader still shows that there is a quorum.
	return c.spareVoters() >= 0 || slices.ContainsFunc(c.members, func(m *Member) bool { return m.State == Unchecked })
}

func (c *cluster) summarize(d *Diagnosis) string {
	if d.Healthy {
		tolerance := "cannot lose another member"
		if d.FailureTolerance > 0 {
			tolerance = "can lose " + english.Plural(d.FailureTolerance, "member", "")
		}
		text := "The cluster is healthy: it has " + english.Plural(len(c.voters()), "voter", "") + " and " + tolerance
		if etcd := c.unmeasured(); len(etcd) > 0 {
			text += fmt.Sprintf("; the quota of %s, which %s etcd, was not checked", list(etcd), verb(etcd, "runs", "run"))
		}
		return text + "."
	}
	switch worst := c.problems[0]; {
	case worst.clause == "" || worst.Kind == OtherCluster || worst.Kind == Unknown && !d.Writable:
		return worst.Sentence
	case !d.Writable:
		return "The cluster cannot accept writes: " + worst.clause + "."
	default:
		return "The cluster is serving, but " + worst.clause + "."
	}
}

// add records a problem of the given members. The clause says what is wrong.
func (c *cluster) add(p Problem, clause string, members ...*Member) {
	p.clause, p.Sentence, p.Members = clause, c.sentence(clause), names(members)
	c.problems = append(c.problems, p)
}

// hasProblem reports whether an earlier rule has found a problem with the member that needs action.
func (c *cluster) hasProblem(m *Member) bool {
	return slices.ContainsFunc(c.problems, func(p Problem) bool {
		return p.Level != Info && slices.Contains(p.Members, m.Name)
	})
}

// sentence turns a clause into a sentence. It does not change the case of a name, a flag or an address.
func (c *cluster) sentence(clause string) string {
	if clause == "" {
		return ""
	}
	word, _, _ := strings.Cut(clause, " ")
	isName := slices.ContainsFunc(c.members, func(m *Member) bool { return m.Name == word })
	if !isName && !strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsLetter(r) }) {
		first, size := utf8.DecodeRuneInString(clause)
		clause = string(unicode.ToUpper(first)) + clause[size:]
	}
	return strings.TrimSuffix(clause, ".") + "."
}

func names(members []*Member) (all []string) {
	for _, m := range members {
		all = append(all, m.Name)
	}
	return all
}

// list names members in a sentence, as in "m1, m2 and m3".
func list(members []*Member) string { return english.WordSeries(names(members), "and") }

// verb chooses the form of a verb whose subject is the list of members.
func verb(members []*Member, singular, plural string) string {
	return english.PluralWord(len(members), singular, plural)
}

// duration formats a duration roughly, as in "19 seconds" or "7 minutes".
func duration(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return english.Plural(max(int(d/time.Second), 1), "second", "")
	case d < 2*time.Hour:
		return english.Plural(int(d/time.Minute), "minute", "")
	case d < 48*time.Hour:
		return english.Plural(int(d/time.Hour), "hour", "")
	}
	return english.Plural(int(d/(24*time.Hour)), "day", "")
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

func size(bytes int64) string { return humanize.Bytes(uint64(max(bytes, 0))) }

func hexID(id uint64) string { return fmt.Sprintf("%x", id) }

var plainWord = regexp.MustCompile(`^\w[\w./:@,-]*$`)

// shellWord quotes text for a POSIX shell.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
