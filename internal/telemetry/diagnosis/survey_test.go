package diagnosis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
)

var testNow = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

const (
	refused  = keelsonv1.SurveyedMember_REFUSED
	timedOut = keelsonv1.SurveyedMember_TIMED_OUT
	notAsked = keelsonv1.SurveyedMember_NOT_ASKED
)

// survey builds a SurveyResponse. Member number i has the ID i and the name "mi".
type survey struct{ *keelsonv1.SurveyResponse }

// healthy returns m1's survey of n voters, which m1 leads.
func healthy(n uint64) survey {
	s := survey{&keelsonv1.SurveyResponse{ClusterId: 0xc1, MemberId: 1}}
	for id := uint64(1); id <= n; id++ {
		r := &keelsonv1.MemberReport{
			MemberId: id, UptimeMs: 3_600_000, Leader: 1, Term: 2, AppliedIndex: 50_000, Revision: 42,
			DbSize: 100e6, DbSizeInUse: 100e6, Quota: 1000e6,
		}
		for other := uint64(1); other <= n; other++ {
			contact := &keelsonv1.Contact{MemberId: other, Connected: true, SilentMs: 50}
			if id == 1 {
				contact.Replication = &keelsonv1.Replication{Active: true, Behind: new(uint64(0))}
			}
			if other != id {
				r.Contacts = append(r.Contacts, contact)
			}
		}
		s.Members = append(s.Members, &keelsonv1.SurveyedMember{
			Id: id, Name: fmt.Sprint("m", id), Reach: keelsonv1.SurveyedMember_RESPONDED, Report: r,
			PeerUrls:   []string{fmt.Sprintf("http://h%d:2380", id)},
			ClientUrls: []string{fmt.Sprintf("http://h%d:2379", id)},
		})
	}
	return s
}

func (s survey) member(id uint64) *keelsonv1.SurveyedMember { return find(s.SurveyResponse, id) }

// report returns a member's report, or one that is not part of the survey if the member has none.
func (s survey) report(id uint64) *keelsonv1.MemberReport {
	if r := s.member(id).GetReport(); r != nil {
		return r
	}
	return &keelsonv1.MemberReport{}
}

func (s survey) contact(from, to uint64) *keelsonv1.Contact {
	for _, contact := range s.report(from).GetContacts() {
		if contact.GetMemberId() == to {
			return contact
		}
	}
	return &keelsonv1.Contact{}
}

func (s survey) each(change func(*keelsonv1.MemberReport)) survey {
	for _, m := range s.Members {
		change(s.report(m.GetId()))
	}
	return s
}

func (s survey) with(change func(survey)) survey {
	change(s)
	return s
}

// cut breaks the link between two members.
func (s survey) cut(a, b uint64, silence time.Duration) survey {
	for _, contact := range []*keelsonv1.Contact{s.contact(a, b), s.contact(b, a)} {
		contact.Connected, contact.SilentMs = false, silence.Milliseconds()
		if contact.GetReplication() != nil {
			contact.Replication.Active = false
		}
	}
	return s
}

// isolate breaks all links of a member, which still reports.
func (s survey) isolate(id uint64, silence time.Duration) survey {
	for _, m := range s.Members {
		s.cut(id, m.GetId(), silence)
	}
	s.report(id).Leader = 0
	return s
}

func (s survey) unreported(id uint64, reach keelsonv1.SurveyedMember_Reach) survey {
	s.member(id).Report, s.member(id).Reach = nil, reach
	return s
}

func (s survey) lose(id uint64, reach keelsonv1.SurveyedMember_Reach, silence time.Duration) survey {
	return s.isolate(id, silence).unreported(id, reach)
}

func (s survey) leaderless() survey { return s.each(func(r *keelsonv1.MemberReport) { r.Leader = 0 }) }

// etcd makes members report like etcd 3.5.
func (s survey) etcd(ids ...uint64) survey {
	for _, id := range ids {
		s.member(id).Etcd = true
		s.report(id).Contacts, s.report(id).Quota = nil, 0
	}
	return s
}

func (s survey) problem(id uint64, kind base.ProblemKind) survey {
	r := s.report(id)
	r.Problems = append(r.Problems, &keelsonv1.ReportedProblem{Kind: string(kind), Text: "the details"})
	return s
}

func (s survey) alarm(kind string, id uint64, clearsItself bool) survey {
	return s.each(func(r *keelsonv1.MemberReport) {
		r.Alarms = append(r.Alarms, &keelsonv1.ReportedAlarm{Kind: kind, MemberId: id, ClearsItself: clearsItself})
	})
}

// fill sets the bytes in use, and how many of them are history.
func (s survey) fill(used, history int64) survey {
	return s.each(func(r *keelsonv1.MemberReport) { r.DbSize, r.DbSizeInUse, r.HistoryBytes = used, used, &history })
}

// pilot adds autopilot's view. Each peer is "STATE" or "STATE:REASON".
func (s survey) pilot(open bool, peers ...string) survey {
	s.Autopilot = &keelsonv1.AutopilotStatus{
		Open: open, Summary: "Autopilot's summary.",
		Healthy: open && !slices.ContainsFunc(peers, func(p string) bool { return p != peerServing }),
	}
	for i, peer := range peers {
		state, reason, _ := strings.Cut(peer, ":")
		s.Autopilot.Peers = append(s.Autopilot.Peers, &keelsonv1.AutopilotPeer{
			Url: fmt.Sprintf("http://h%d:2380", i+1), Listed: true, State: state, Reason: reason,
		})
	}
	return s
}

func (s survey) diagnose() *Diagnosis { return Diagnose(s.SurveyResponse, testNow) }

// outline returns the verdict, the members' states and the kinds of the problems, as in
// "degraded: serving, down; member_down".
func outline(d *Diagnosis) string {
	verdict := "stopped"
	switch {
	case d.Healthy:
		verdict = "healthy"
	case d.Writable:
		verdict = "degraded"
	}
	var states, kinds []string
	for _, m := range d.Members {
		states = append(states, string(m.State))
	}
	for _, p := range d.Problems {
		kinds = append(kinds, string(p.Kind))
	}
	return strings.TrimSuffix(verdict+": "+strings.Join(states, ", ")+"; "+strings.Join(kinds, ", "), "; ")
}

// commands returns the commands of all steps. Those of last resorts begin with "!".
func commands(d *Diagnosis) (all []string) {
	for _, p := range d.Problems {
		for _, step := range p.Steps {
			command := strings.TrimPrefix(step.Command, "etcdctl ")
			switch {
			case command == "":
			case step.LastResort:
				all = append(all, "!"+command)
			default:
				all = append(all, command)
			}
		}
	}
	return all
}

// prose returns all texts of a diagnosis, separated by " | ".
func prose(d *Diagnosis) string {
	texts := []string{d.Summary}
	for _, m := range d.Members {
		texts = append(texts, m.Name, m.Host, m.URL)
	}
	for _, f := range d.Facts {
		texts = append(texts, f.Name+": "+f.Text)
	}
	for _, p := range d.Problems {
		texts = append(texts, string(p.Kind), p.Short, p.Sentence, p.Context)
		for _, step := range p.Steps {
			texts = append(texts, step.Title, step.Text, step.Command)
		}
	}
	return strings.Join(texts, " | ")
}
