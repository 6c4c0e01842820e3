package autopilot

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/membership"
)

func urlOf(i int) string { return fmt.Sprintf("http://%c:2380", 'a'+i) }

func urlsOf(n int) (urls []string) {
	for i := range n {
		urls = append(urls, urlOf(i))
	}
	return urls
}

func silent(url string) response {
	return response{url: url, state: control.Silent, problem: "does not respond"}
}

// surveyOf returns a survey by the peer a. The picture has one letter for each of the peers a, b, c and so on. Those
// after a bar are not listed. The members of cluster 1 have the IDs 1, 2, 3 and so on.
//
//	L  the leader of cluster 1               .  a voter that does not respond
//	f  a voter that follows the leader       e  a voter whose disk is now empty
//	d  a voter that has no leader            w  the same, and it wants to join cluster 1
//	l  a learner that follows the leader     n  an empty peer that wants to join, and replaces no member
//	,  a learner that does not respond       -  a peer that does not respond, and is no member
//	X  the leader of another cluster, at the address of a voter
func surveyOf(picture string) *survey {
	listed, unlisted, _ := strings.Cut(picture, "|")
	letters := listed + unlisted
	s := &survey{list: urlsOf(len(listed))}
	var members []membership.Member
	for i, letter := range letters {
		if letter != 'n' && letter != '-' {
			members = append(members, membership.Member{
				ID: base.MemberID(i + 1), Name: string(rune('a' + i)), PeerURLs: []string{urlOf(i)},
				IsLearner: letter == 'l' || letter == ',',
			})
		}
	}
	for i, letter := range letters {
		r := silent(urlOf(i))
		st := &status{
			Run: base.MemberID(101 + i), Name: string(rune('a' + i)), List: s.list, URLs: []string{r.url},
			State: control.Waiting,
		}
		r.listed = i < len(listed)
		if r.listed {
			st.Address = r.url
		}
		switch letter {
		case '.', ',', '-':
			s.responses = append(s.responses, r)
			continue
		case 'e':
			st.Empty = true
		case 'w', 'n':
			st.Empty, st.Wants = true, 1
		default:
			st.Member, st.Cluster, st.Lineage.ID, st.Members = base.MemberID(i+1), 1, 1, members
			st.Running, st.Ready, st.Admits, st.Applied = true, true, true, 9
		}
		switch letter {
		case 'L', 'f', 'l':
			st.Leader, st.State = base.MemberID(max(0, strings.IndexByte(letters, 'L'))+1), control.Serving
			st.Tolerance = (len(members) - 1) / 2
		case 'X':
			st.Member, st.Cluster, st.Lineage.ID = base.MemberID(51+i), base.ClusterID(11+i), base.GenerationID(11+i)
			st.Leader, st.Members = st.Member, []membership.Member{{ID: st.Member, PeerURLs: st.URLs}}
			st.State = control.Serving
		case 'd':
			st.Report = reportOf(st)
		}
		r.status, r.state, r.problem = st, "", ""
		s.responses = append(s.responses, r)
	}
	s.self = s.responses[0].status
	return s
}

// reportOf returns the report on a peer's intact data.
func reportOf(st *status) *lostquorum.Report {
	r := &lostquorum.Report{
		Version: lostquorum.ReportVersion, Member: st.Member.String(), Name: st.Name, Cluster: st.Cluster.String(),
		Members: st.Members, Lineage: st.Lineage, Voters: []lostquorum.Voters{{Since: 1}},
		Term: 1, Index: st.Applied, Committed: st.Applied, Data: lostquorum.Whole, Log: true,
	}
	for _, id := range st.voters() {
		r.Voters[0].IDs = append(r.Voters[0].IDs, id.String())
	}
	return r
}

// peer returns the status at the URL of the named peer.
func (s *survey) peer(name rune) *status { return s.responses[name-'a'].status }

// edit changes a survey. It may be nil.
type edit func(*survey)

// on returns an edit that changes the statuses of the named peers.
func on(names string, changes ...func(*status)) edit {
	return func(s *survey) {
		for _, name := range names {
			for _, change := range changes {
				change(s.peer(name))
			}
		}
	}
}

func all(edits ...edit) edit {
	return func(s *survey) {
		for _, e := range edits {
			e(s)
		}
	}
}

// registered returns an edit that changes the URL under which cluster 1 knows a member.
func registered(id base.MemberID, url string) edit {
	return func(s *survey) {
		members := s.statuses(func(st *status) bool { return st.Cluster == 1 })[0].Members
		members[slices.IndexFunc(members, func(m membership.Member) bool { return m.ID == id })].PeerURLs = []string{url}
	}
}

func edited(picture string, e edit) *survey {
	s := surveyOf(picture)
	if e != nil {
		e(s)
	}
	return s
}

func closed(st *status)     { st.Closed = true }
func stopped(st *status)    { st.Running = false }
func leaderless(st *status) { st.Leader = 0 }
func otherList(st *status)  { st.List = urlsOf(7) }
func lost(st *status)       { st.Address = "" }

func wantText(t *testing.T, what, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("%s: got %q, want a text with %q", what, got, want)
	}
}

func TestIdentity(t *testing.T) {
	lineage := func(id, parent base.GenerationID, forked ...base.GenerationID) base.Lineage {
		return base.Lineage{Generation: base.Generation{ID: id, Parent: parent}, Forked: forked}
	}
	own := Identity{Cluster: 1, Lineage: lineage(5, 0), FirstRevision: 1, Origin: "x"}
	for _, c := range []struct {
		other          Identity
		same, succeeds bool
	}{
		{own, true, false},
		{Identity{Cluster: 1}, true, false},
		{Identity{Cluster: 1, Lineage: lineage(6, 0, 5)}, true, false},
		{Identity{Cluster: 2}, false, false},
		{Identity{Cluster: 1, Lineage: lineage(6, 0)}, false, false},
		{Identity{Cluster: 1, FirstRevision: 2}, false, false},
		{Identity{Cluster: 1, Origin: "y"}, false, false},
		{Identity{Cluster: 2, Lineage: lineage(6, 5)}, false, true},
		{Identity{Cluster: 2, Lineage: lineage(7, 6), Ancestors: []base.GenerationID{6, 5}}, false, true},
		{Identity{Cluster: 2, Former: 1}, false, true},
		{Identity{Cluster: 2, Former: 3}, false, false},
		{Identity{Cluster: 2, Former: 1, Lineage: lineage(6, 4)}, false, false},
	} {
		if same, succeeds := c.other.sameCluster(&own), c.other.succeeds(&own); same != c.same || succeeds != c.succeeds {
			t.Errorf("%+v: sameCluster = %v and succeeds = %v, want %v and %v", c.other, same, succeeds, c.same, c.succeeds)
		}
	}
	if unknown := new(Identity); unknown.sameCluster(unknown) || unknown.succeeds(unknown) {
		t.Error("two unknown identities are related, want them unrelated")
	}
}

func TestBasis(t *testing.T) {
	before := surveyOf("dee").basis()
	for name, change := range map[string]func(*status){
		"a restart":      func(st *status) { st.Run++ },
		"another member": func(st *status) { st.Member++ },
		"new files":      func(st *status) { st.Empty = false },
	} {
		if edited("dee", on("c", change)).basis() == before {
			t.Errorf("the basis is the same after %s, want another one", name)
		}
	}
}

func TestTimers(t *testing.T) {
	var tm timers
	for second, want := range []time.Duration{0, time.Second, 2 * time.Second, -1, 0, time.Second} {
		tm.begin(epoch.Add(time.Duration(second) * time.Second))
		if want < 0 {
			continue // The fact is not true in this round.
		}
		if got := tm.held("fact", 1); got != want {
			t.Errorf("in second %d, held = %v, want %v", second, got, want)
		}
	}
}

func TestDescribe(t *testing.T) {
	for _, c := range []struct {
		picture string
		edit    edit
		want    string
	}{
		{"Lff", nil, "is healthy: it has 3 voters and can lose 1 member"},
		{"L", nil, "is healthy: it has 1 voter and cannot lose"},
		{"Lf.", nil, "but c does not respond"},
		{"Lfw", nil, "but c is waiting"},
		{"Lff|f", nil, "but d is a member that is not in --peers"},
		{"Lff|.", nil, "but d is a member that is not in --peers"},
		{"LfX", on("c", leaderless), "but c belongs to another cluster"},
		{"LfX", nil, "belong to different clusters"},
		{"Lff", on("c", otherList), "do not have the same --peers"},
		{"Lff", on("c", func(st *status) { st.Reason = "it has a problem" }), "but it has a problem"},
		{"Lff", on("a", func(st *status) { st.Tolerance = 0 }), "cannot replicate to every voter"},
		{"Lff", on("abc", closed), "not open yet"},
		{"Lee", nil, "most voters have lost their disks"},
		{"ee.", on("a", func(st *status) { st.Reason = "c is silent" }), "c is silent"},
	} {
		got := edited(c.picture, c.edit).describe()
		wantText(t, c.picture, got.Summary, c.want)
		if want := strings.HasPrefix(c.want, "is healthy"); got.Healthy != want {
			t.Errorf("%s: Healthy = %v with the summary %q, want %v", c.picture, got.Healthy, got.Summary, want)
		}
	}
	var roles []string
	for _, peer := range surveyOf("nLl.-|f").describe().Peers {
		roles = append(roles, peer.Role)
	}
	if want := []string{"", "leader", "learner", "voter", "", "voter"}; !slices.Equal(roles, want) {
		t.Errorf("the roles are %q, want %q", roles, want)
	}
}
