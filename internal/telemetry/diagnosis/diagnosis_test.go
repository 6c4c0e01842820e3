package diagnosis

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
)

const (
	brief = 19 * time.Second
	long  = 5 * time.Minute

	allServing = "serving, serving, serving"
)

type ruleCase struct {
	survey   survey
	outline  string
	commands string // joined with "; "
	says     string
}

func checkRules(t *testing.T, cases map[string]ruleCase) {
	t.Helper()
	for name, c := range cases {
		d := c.survey.diagnose()
		if got := outline(d); got != c.outline {
			t.Errorf("%s: the outline is %q, want %q", name, got, c.outline)
		}
		if got := strings.Join(commands(d), "; "); got != c.commands {
			t.Errorf("%s: the commands are %q, want %q", name, got, c.commands)
		}
		if got := prose(d); !strings.Contains(got, c.says) {
			t.Errorf("%s: the texts are %q, want them to contain %q", name, got, c.says)
		}
	}
}

func TestMembers(t *testing.T) {
	const down = "degraded: serving, serving, down; member_down"
	const unreachable = "degraded: serving, serving, unreachable; member_down"
	checkRules(t, map[string]ruleCase{
		"healthy":   {healthy(5), "healthy: serving, serving, " + allServing, "", "5 voters and can lose 2 members"},
		"down":      {healthy(3).lose(3, refused, brief), down, "", "but m3 has been down for 19 seconds."},
		"long down": {healthy(3).lose(3, refused, long), down, "!member remove m3", "writes will stop"},
		"recently heard by a follower": {
			healthy(3).lose(3, refused, long).cut(2, 3, brief), down, "", "19 seconds",
		},
		"frozen": {healthy(3).lose(3, timedOut, brief), unreachable, "", "m3 has not responded for 19 seconds"},
		"frozen, and only the leader has noticed": {
			healthy(3).lose(3, timedOut, 3*time.Second).with(func(s survey) { s.contact(2, 3).Connected = true }),
			unreachable, "", "for 3 seconds",
		},
		"heard only by a follower": {
			healthy(3).cut(1, 3, long).unreported(3, timedOut), "degraded: serving, serving, cut off; partition", "", "",
		},
		"rejected certificate": {
			healthy(3).lose(3, keelsonv1.SurveyedMember_TLS_FAILED, brief), unreachable,
			"tls status --cluster", "The TLS handshake with m3 fails",
		},
		"unresolved": {
			healthy(3).lose(3, keelsonv1.SurveyedMember_UNRESOLVED, brief), unreachable, "", "h3, does not resolve",
		},
		"never started": {
			healthy(3).lose(3, refused, brief).with(func(s survey) { s.member(3).Name, s.member(3).ClientUrls = "", nil }),
			"degraded: not started, serving, serving; member_new", "", "Start it on h3.",
		},
		"cut off": {healthy(3).isolate(3, long), "degraded: serving, serving, cut off; partition", "", "m3 is cut off"},
		"just started": {
			healthy(3).isolate(3, long).with(func(s survey) { s.report(3).UptimeMs = 900 }),
			"degraded: serving, serving, starting; member_closed", "", "m3 is starting",
		},
		"closed": {
			healthy(3).with(func(s survey) { s.report(3).Closed = "it is stopping" }),
			"degraded: serving, serving, waiting; member_closed", "", "It is stopping.",
		},
		"broken link": {healthy(3).cut(2, 3, brief), "degraded: " + allServing + "; partition", "", "m2 and m3 cannot"},
		"no report": {
			healthy(3).unreported(3, timedOut), "degraded: " + allServing + "; unknown",
			"cluster status --endpoints http://h3:2379", "m3 is connected",
		},
		"behind": {
			healthy(3).with(func(s survey) { s.contact(1, 3).Replication.Behind = new(uint64(12_000)) }),
			"degraded: " + allServing + "; member_behind", "cluster status", "m3 is 12,000 entries behind",
		},
		"a learner does not count": {
			healthy(4).lose(4, refused, brief).with(func(s survey) { s.member(4).Learner = true }),
			"degraded: " + allServing + ", down; member_down", "", "m4 has been down",
		},
		"only the follower can dial": {
			healthy(3).lose(2, refused, brief).with(func(s survey) { s.contact(1, 3).Connected = false }),
			"degraded: serving, down, serving; member_down, partition", "", "m1 and m3 can connect in only one direction",
		},
		"only old connections work": {
			healthy(3).with(func(s survey) { s.contact(3, 1).RedialFailure = "bad certificate" }),
			"degraded: " + allServing + "; tls_files", "tls status --cluster", "m1 and m3 cannot reconnect",
		},
		"nothing is committed": {
			healthy(3).problem(1, base.ProblemNoCommits), "stopped: " + allServing + "; no_commits", "", "large packets",
		},
		"a blocked client port": {
			healthy(3).with(func(s survey) { s.member(2).EndpointFailure = "timeout" }),
			"degraded: " + allServing + "; client_port", "endpoint health --endpoints http://h2:2379", "m2 runs but cannot",
		},
		"past elections": {
			healthy(3).with(func(s survey) { s.report(2).LeaderChanges = 4 }),
			"healthy: " + allServing + "; elections", "", "changed 4 times",
		},
		"empty survey": {healthy(0), "stopped: ; unknown", "", "do not show"},
	})
}

func TestLeader(t *testing.T) {
	const recovery = "!etcdutl recover DATA-DIRECTORY"
	checkRules(t, map[string]ruleCase{
		"a dead leader is still named": {
			healthy(3).lose(1, refused, time.Second), "stopped: down, waiting, waiting; no_leader", "", "m1 is down, and",
		},
		"a leader has not noticed its loss": {
			healthy(3).lose(2, refused, long).lose(3, refused, long),
			"stopped: waiting, down, down; no_majority", recovery, "Start m2 and m3.",
		},
		"the minority side": {
			healthy(3).lose(2, timedOut, long).lose(3, timedOut, long).leaderless(),
			"stopped: waiting, unreachable, unreachable; no_majority",
			"cluster status --endpoints http://h2:2379,http://h3:2379; " + recovery, "may still be serving",
		},
		"all links are broken": {
			healthy(3).isolate(1, long).isolate(2, long).leaderless(),
			"stopped: waiting, waiting, waiting; partition", "", "cannot reach each other",
		},
		"most disks are full": {
			healthy(3).problem(1, base.ProblemDiskFull).problem(2, base.ProblemDiskFull).leaderless(),
			"stopped: impaired, impaired, waiting; disk_full", "", "m1 and m2 have run out of disk space",
		},
		"etcd through one port": {
			healthy(3).etcd(2).unreported(1, notAsked).unreported(3, notAsked),
			"degraded: unchecked, serving, unchecked; unknown",
			"endpoint health --endpoints http://h1:2379,http://h3:2379", "cannot be reached from here",
		},
		"etcd without a majority": {
			healthy(2).etcd(1).unreported(2, notAsked).leaderless(), "stopped: waiting, unchecked; no_majority",
			recovery, "Start m2 if it is not running.",
		},
		"etcd hides its status": {
			healthy(1).etcd(1).unreported(1, keelsonv1.SurveyedMember_RESPONDED), "stopped: waiting; unknown", "", "root",
		},
	})
}

func TestSpace(t *testing.T) {
	const full = "stopped: " + allServing + "; quota_full"
	checkRules(t, map[string]ruleCase{
		"below the warning": {healthy(3).fill(790e6, 0), "healthy: " + allServing, "", "790 MB of the 1.0 GB quota (79%)"},
		"nearly full": {
			healthy(3).fill(800e6, 700e6), "degraded: " + allServing + "; quota_nearly_full", "compact 42", "take 700 MB",
		},
		"history": {healthy(3).fill(1e9, 900e6).alarm("NOSPACE", 1, true), full, "compact 42", "resume by themselves"},
		"current values": {
			healthy(3).fill(1e9, 0).alarm("NOSPACE", 1, true), full, "!du", "--quota-backend-bytes=2000000000",
		},
		"an operator's alarm": {healthy(3).alarm("NOSPACE", 1, false), full, "alarm disarm", "is still raised"},
		"an etcd member without a report is full": {
			healthy(3).etcd(2).unreported(2, keelsonv1.SurveyedMember_RESPONDED).alarm("NOSPACE", 2, false), full,
			"compact 42; defrag --endpoints http://h2:2379; alarm disarm", "on a machine that can reach them",
		},
		"full while backups fail": {
			healthy(3).fill(990e6, 800e6).alarm("NOSPACE", 1, true).problem(1, base.ProblemBackups),
			full + ", backups_failing", "!compact 42; backup check; !backup now --accept-loss", "First repair the backups",
		},
		"an etcd learner is full": {
			healthy(3).etcd(3).alarm("NOSPACE", 3, false).with(func(s survey) { s.member(3).Learner = true }), full,
			"compact 42; etcdutl defrag --data-dir DATA-DIRECTORY; alarm disarm", "Stop m3",
		},
		"etcd 3.5 is nearly full": {
			healthy(3).etcd(2).with(func(s survey) { s.report(2).DbSize = 900e6 }),
			"degraded: " + allServing + "; quota_nearly_full", "compact 42; defrag --endpoints http://h2:2379", "same quota",
		},
		"an etcd member has not reported": {
			healthy(3).etcd(2).unreported(2, keelsonv1.SurveyedMember_RESPONDED), "healthy: " + allServing, "",
			"the quota of m2, which runs etcd, was not checked",
		},
		"an etcd member is full": {
			healthy(3).etcd(2).alarm("NOSPACE", 2, false), full,
			"compact 42; defrag --endpoints http://h2:2379; alarm disarm", "has reached its quota",
		},
		"only a lagging member has the alarm": {
			healthy(3).with(func(s survey) {
				s.report(3).AppliedIndex--
				s.report(3).Alarms = []*keelsonv1.ReportedAlarm{{Kind: "NOSPACE"}}
			}), "healthy: " + allServing, "", "",
		},
		"both alarms": {
			healthy(3).alarm("NOSPACE", 1, false).alarm("CORRUPT", 2, false), "stopped: " + allServing + "; corrupt, quota_full",
			"endpoint hashkv --cluster -w table; !member remove m2; alarm disarm", "m2 has different data",
		},
		"an unknown alarm": {healthy(3).alarm("LATER", 1, false), "stopped: " + allServing + "; unknown", "", ""},
		"little disk space": {
			healthy(3).with(func(s survey) {
				s.report(2).Resources = &keelsonv1.Resources{DiskBytes: 10e9, DiskFreeBytes: 200e6}
			}), "degraded: " + allServing + "; disk_nearly_full", "", "m2 has only 200 MB",
		},
	})
}

// reportedKinds gives the outline of a cluster whose leader reports a problem, without the kind, and the commands.
var reportedKinds = []struct {
	kind              base.ProblemKind
	outline, commands string
}{
	{base.ProblemDiskFull, "degraded: impaired, serving, serving", ""},
	{base.ProblemNotFollowing, "degraded: impaired, serving, serving", ""},
	{base.ProblemWithdrawn, "degraded: " + allServing, ""},
	{base.ProblemDiskSlow, "degraded: " + allServing, "move-leader m2 --endpoints http://h1:2379"},
	{base.ProblemPaused, "healthy: " + allServing, ""},
	{base.ProblemCertificate, "degraded: " + allServing, "tls status --cluster"},
	{base.ProblemTLSFiles, "degraded: " + allServing, "tls status --cluster"},
	{base.ProblemMemoryLow, "degraded: " + allServing, "du"},
	{base.ProblemDataDiffers, "degraded: " + allServing, "endpoint hashkv --cluster"},
	{base.ProblemBackups, "degraded: " + allServing, "backup check; !backup now --accept-loss"},
	{base.ProblemDamage, "degraded: " + allServing, "scrub status --cluster"},
	{base.ProblemKeySource, "degraded: " + allServing, "encryption status --cluster"},
	{base.ProblemOverload, "degraded: " + allServing, "top --once --endpoints http://h1:2379"},
	{"from_a_later_version", "degraded: " + allServing, ""},
}

func TestReported(t *testing.T) {
	cases := map[string]ruleCase{}
	for _, c := range reportedKinds {
		kind := string(c.kind)
		cases[kind] = ruleCase{healthy(3).problem(1, c.kind), c.outline + "; " + kind, c.commands, "The details."}
	}
	checkRules(t, cases)
}

func TestAutopilot(t *testing.T) {
	checkRules(t, map[string]ruleCase{
		"healthy": {healthy(3).pilot(true, "serving", "serving", "serving"), "healthy: " + allServing, "", ""},
		"no cluster": {
			healthy(0).pilot(false, "waiting", "silent"), "stopped: waiting, unreachable; autopilot", "", "Autopilot's summary.",
		},
		"autopilot replaces a member": {
			healthy(3).lose(3, refused, long).pilot(true, "serving", "serving", "silent:it does not respond"),
			"degraded: serving, serving, down; member_down", "", "start it with an empty one",
		},
		"joining": {
			healthy(3).pilot(true, "serving", "serving", "joining:it is catching up"),
			"degraded: serving, serving, joining; autopilot", "", "It is catching up.",
		},
		"most disks are lost": {
			healthy(3).lose(2, refused, long).lose(3, refused, long).pilot(false, "waiting", "waiting", "waiting"),
			"stopped: waiting, waiting, waiting; autopilot, no_majority", "!cluster recover", "m2 and m3 are waiting to join",
		},
	})
}

func TestFacts(t *testing.T) {
	for want, r := range map[string]*keelsonv1.MemberReport{
		"Backups: off | Certificates: none": {},
		"no member that makes them":         {Backups: &keelsonv1.ReportedBackups{}},
		"no restore point yet":              {Backups: &keelsonv1.ReportedBackups{OnDuty: true}},
		"point is 3 minutes old":            {Backups: &keelsonv1.ReportedBackups{OnDuty: true, AgeMs: new(int64(200_000))}},
		"expires in 3 days, on m1":          {CertificateExpiresUnixMs: testNow.Add(73 * time.Hour).UnixMilli()},
		"expired 5 minutes ago, on m1":      {CertificateExpiresUnixMs: testNow.Add(-long).UnixMilli()},
		"recovered at 1970-01-01T00:00:00Z, with the data of generation 0000000000000001 at revision 7": {
			Generation: &keelsonv1.ReportedGeneration{Id: 2, Reason: string(base.ReasonRecover), Parent: 1, BranchRevision: 7},
		},
	} {
		s := healthy(1)
		s.member(1).Report = r
		if got := prose(s.diagnose()); !strings.Contains(got, want) {
			t.Errorf("the texts are %q, want them to contain %q", got, want)
		}
	}
}

func TestRedact(t *testing.T) {
	s := healthy(1).pilot(true, "serving").problem(1, base.ProblemDiskSlow)
	s.Autopilot.Peers[0].Kept = []string{"/secret"}
	s.report(1).Problems = append(s.report(1).Problems,
		&keelsonv1.ReportedProblem{Kind: string(base.ProblemOverload), Subject: "secret"},
		&keelsonv1.ReportedProblem{Kind: string(base.ProblemBackups), Text: "s3://secret"},
		&keelsonv1.ReportedProblem{Kind: string(base.ProblemTLSFiles), Text: "/secret.key"})
	want := outline(s.diagnose())
	Redact(s.SurveyResponse)
	if got := s.String(); strings.Contains(got, "secret") || !strings.Contains(got, "the details") {
		t.Errorf("the redacted survey is %s, want no secrets and all other details", got)
	}
	if got := outline(s.diagnose()); got != want {
		t.Errorf("the outline of the redacted survey is %q, want %q", got, want)
	}
}

func TestCommandsAreSafe(t *testing.T) {
	for _, name := range []string{"m2", "2", "--help", "a b", "$(reboot)", "x\n"} {
		s := healthy(3).lose(3, refused, long)
		s.member(3).Name = name
		if got := commands(s.diagnose()); !slices.Equal(got, []string{"!member remove 3"}) {
			t.Errorf("the commands for a member named %q are %q, want its removal by ID", name, got)
		}
	}
	s := healthy(3).unreported(3, timedOut)
	s.member(3).ClientUrls = []string{"';reboot"}
	want := []string{`cluster status --endpoints ''\'';reboot'`}
	if got := commands(s.diagnose()); !slices.Equal(got, want) {
		t.Errorf("the commands for a hostile URL are %q, want %q", got, want)
	}
}

// randomSurvey applies a few random changes to a healthy cluster. The result need not be consistent.
func randomSurvey(random *rand.Rand) survey {
	const hostile = "\x1b[2J\n\u009b"
	n := 1 + random.Uint64N(5)
	s := healthy(n)
	for range random.IntN(5) {
		id, other := 1+random.Uint64N(n), random.Uint64N(n+2)
		silence := []time.Duration{0, brief, RemovalDelay - time.Millisecond, long}[random.IntN(4)]
		reach := keelsonv1.SurveyedMember_Reach(random.IntN(9))
		m, r := s.member(id), s.report(id)
		var peers []string
		for range other {
			states := []string{"serving", "serving", "joining", "silent", "waiting:" + hostile, "serving:why", "foreign"}
			peers = append(peers, states[random.IntN(len(states))])
		}
		changes := []func(){
			func() { s.lose(id, reach, silence) },
			func() { s.unreported(id, reach) },
			func() { s.isolate(id, silence) },
			func() { s.cut(id, other, silence) },
			func() { s.leaderless() },
			func() { s.etcd(id) },
			func() { s.problem(id, reportedKinds[random.IntN(len(reportedKinds))].kind) },
			func() { s.alarm([]string{"NOSPACE", "CORRUPT", hostile}[random.IntN(3)], other, other%2 == 0) },
			func() { s.fill(random.Int64N(2e9), random.Int64N(1e9)) },
			func() { s.pilot(other%3 > 0, peers...) },
			func() { s.pilot(true, peers...).Autopilot.Healthy = true },
			func() { r.Leader, r.Term = other, r.GetTerm()+1 },
			func() { r.Starting, r.UptimeMs = true, 0 },
			func() { r.Closed = hostile },
			func() { r.Problems = []*keelsonv1.ReportedProblem{{Kind: hostile, Text: hostile}} },
			func() { r.Problems = []*keelsonv1.ReportedProblem{{Kind: "overloaded", Subject: hostile}} },
			func() { m.Learner = true },
			func() { m.Name, m.ClientUrls, m.PeerUrls = "", nil, nil },
			func() { m.Name, m.Failure = m.GetName()+hostile, hostile },
			func() { m.PeerUrls, m.ClientUrls = []string{hostile}, []string{hostile} },
			func() { s.ForeignEndpoints = []string{hostile} },
		}
		changes[random.IntN(len(changes))]()
	}
	return s
}

// violation returns the first property of all diagnoses that d does not have, or "".
func violation(s survey, d *Diagnosis) string {
	anyMember := func(has func(*Member) bool) bool { return slices.ContainsFunc(d.Members, has) }
	_, err := json.Marshal(d)
	switch {
	case err != nil:
		return "it can be encoded"
	case strings.ContainsFunc(prose(d), unicode.IsControl):
		return "its texts have no control characters"
	case d.Healthy && (!d.Writable || anyMember(func(m *Member) bool { return m.State != Serving })):
		return "a healthy cluster is writable, and all its members serve"
	case strings.Contains(prose(d), "defrag") && !anyMember(func(m *Member) bool { return m.Etcd }):
		return "only etcd is defragmented"
	}
	for _, p := range d.Problems {
		for _, step := range p.Steps {
			target, removes := strings.CutPrefix(step.Command, "etcdctl member remove ")
			if !removes {
				continue
			}
			gone := d.Members[slices.IndexFunc(d.Members, func(m *Member) bool { return m.Name == target || m.ID == target })]
			isSilent := anyMember(func(m *Member) bool {
				return m.Role == Leader && milliseconds(s.contact(m.id(), gone.id()).GetSilentMs()) >= RemovalDelay
			})
			if !step.LastResort || p.Kind != Corrupt && (!isSilent || gone.Report != nil) {
				return "a removal is a last resort, for a member that the leader has not heard for a while"
			}
		}
	}
	return ""
}

func TestRandomSurveys(t *testing.T) {
	for seed := range uint64(5000) {
		s := randomSurvey(rand.New(rand.NewPCG(seed, 0)))
		d := s.diagnose()
		if want := violation(s, d); want != "" {
			t.Fatalf("seed %d: the diagnosis is %q, want that %s\ntexts: %q\nsurvey: %v", seed, outline(d), want, prose(d), s)
		}
	}
}
