package autopilot

import (
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

func startsAt(revision int64) func(*status) {
	return func(st *status) { st.FirstRevision = revision }
}

func successor(st *status)    { st.Lineage.Parent = 1 }
func askerRemoved(st *status) { st.AskerRemoved = true }

func TestChooseCluster(t *testing.T) {
	for _, c := range []struct {
		name, picture string
		edit          edit
		want          string
	}{
		{"no leader", "edd", nil, "none"},
		{"a stopped member's leader", "ef.", on("b", stopped), "none"},
		{"the leader speaks for its cluster", "efL", nil, "join c"},
		{"two open clusters", "eXX", nil, "different clusters"},
		{"an open cluster comes first", "eXX", on("c", closed, startsAt(9)), "join b"},
		{"an open cluster comes last", "eXX", on("b", closed, startsAt(9)), "join c"},
		{"one member has seen it open", "eLfX", all(on("b", closed), on("d", closed, startsAt(9))), "join b"},
		{"restored beats empty", "eXX", all(on("bc", closed), on("c", startsAt(9))), "join c"},
		{"a tie", "eXX", on("bc", closed), "join b"},
	} {
		target, got := edited(c.picture, c.edit).chooseCluster()
		switch {
		case target != nil:
			got = "join " + target.Name
		case got == "":
			got = "none"
		}
		wantText(t, c.name, got, c.want)
	}
}

func TestInvitation(t *testing.T) {
	added := func(st *status) { st.Members = []membership.Member{{ID: 101, IsLearner: true}} }
	for _, c := range []struct {
		name string
		edit edit
		want bool
	}{
		{"its address and name are a member's", nil, false},
		{"its run ID is a member", on("b", added), true},
		{"the cluster has no leader", on("b", added, leaderless), false},
	} {
		if got := edited("wLf", c.edit).invitation() != nil; got != c.want {
			t.Errorf("%s: invited = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestMayOpen(t *testing.T) {
	alone := func(st *status) { st.Members = st.Members[:1] }
	for _, c := range []struct {
		name, picture string
		edit          edit
		want          bool
	}{
		{"every peer is a voter", "Lff", on("abc", closed), true},
		{"a majority", "Lfn", on("ab", closed), false},
		{"one is a learner", "Lfl", on("abc", closed), false},
		{"a voter is not listed", "Lfn|f", on("abd", closed), false},
		{"no list", "|L", on("a", closed), false},
		{"a fellow has seen it open", "Lfn", on("a", closed), true},
		{"a copy from when it was alone", "dLf", on("a", closed, alone), false},
		{"another cluster is open", "Lfn", all(on("a", closed), on("b", func(st *status) { st.Cluster = 2 })), false},
	} {
		if got := edited(c.picture, c.edit).mayOpen(); got != c.want {
			t.Errorf("%s: mayOpen = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestReasonToLeave(t *testing.T) {
	branched := func(s *survey) {
		successor(s.peer('c'))
		s.self.Revision, s.peer('c').Lineage.BranchRevision = 8, 7
	}
	for _, c := range []struct {
		name, picture string
		edit          edit
		halt          *Halt
		want          string
	}{
		{"no leader", "dee", nil, nil, "stays"},
		{"removed", "dLf", on("b", askerRemoved), nil, "kept: this member was removed"},
		{"removed and not listed", "dLf", all(on("b", askerRemoved), on("a", lost)), nil, "stays"},
		{"removed from a cluster without a leader", "ddd", on("b", askerRemoved), nil, "stays"},
		{"removed from another cluster", "ddX", on("c", askerRemoved), nil, "stays"},
		{"a lost log", "dLf", nil, &Halt{Kind: LostLog}, "kept: this member's raft log lacks"},
		{"a lost log and no leader", "ddd", nil, &Halt{Kind: LostLog}, "stays"},
		{"a damaged log", "dLf", nil, &Halt{Kind: DamagedLog}, "damaged: this member's raft log is damaged"},
		{"a damaged log and no leader", "ddd", nil, &Halt{Kind: DamagedLog}, "stays"},
		{"a log that differs", "dLf", nil, &Halt{Kind: Unusable}, "stays"},
		{"an unrelated cluster", "deX", nil, nil, "stays"},
		{"a successor", "deX", on("c", successor, pair), nil, "kept: cluster d has replaced"},
		{"an unrelated cluster that is closed", "deX", on("c", closed), nil, "stays"},
		{"a drill that ran elsewhere", "deX", on("c", successor), nil, "stays"},
		{"a successor without a leader", "deX", on("c", successor, pair, leaderless), nil, "stays"},
		{"a successor that is not listed", "dee|X", on("d", successor, pair), nil, "stays"},
		{"a successor whose leader is not listed", "deX|X", func(s *survey) {
			on("d", successor, pair)(s)
			s.peer('c').Info = s.peer('d').Info
			s.peer('c').Member++
		}, nil, "has replaced"},
		{"a closed successor that lacks writes", "deX", all(branched, on("c", closed)), nil, "stays"},
		{"an open successor that lacks writes", "deX", all(branched, on("c", pair)), nil, "has replaced"},
		{"a successor of a live cluster", "dLfX", on("d", successor, pair), nil, "stays"},
		{"it never opened", "LeX", on("a", closed), nil, "kept: this member's cluster never opened"},
		{"a fellow has seen it open", "ddX", on("a", closed), nil, "stays"},
		{"its files are unreadable", "deX", on("a", func(st *status) { st.Info = Info{} }), &Halt{}, "stays"},
		{"it began later", "LeX", all(on("ac", closed), on("a", startsAt(9))), nil, "stays"},
		{"it began earlier", "LeX", all(on("ac", closed), on("c", startsAt(9))), nil, "never opened"},
	} {
		got := "stays"
		switch why := edited(c.picture, c.edit).reasonToLeave(c.halt); {
		case why == nil:
		case why.damaged:
			got = "damaged: " + why.why
		default:
			got = "kept: " + why.why
		}
		wantText(t, c.name, got, c.want)
	}
}

func TestReasonToStop(t *testing.T) {
	neverRan := func(st *status) { st.Members[1].ClientURLs = nil }
	copyOf := func(id base.MemberID) func(*status) { return func(st *status) { st.Member = id } }
	newer := func(st *status) { st.LastIndex = 7 }
	laterTerm := func(st *status) { st.LastTerm = 2 }
	replaying := func(st *status) { st.Ready, st.Replaying = false, true }
	moreWrites := func(st *status) { st.Revision = 7 }
	for _, c := range []struct {
		name, picture string
		edit          edit
		want          string
	}{
		{"healthy", "Lff", nil, ""},
		{"a successor has run here", "LfX", on("c", successor, leaderless, pair), "replaced this member's cluster"},
		{"the successor never opened", "LfX", on("c", successor, pair, closed), ""},
		{"the successor has only listed this machine", "LfX", on("c", successor, pair, neverRan), ""},
		{"the successor runs elsewhere", "LfX", on("c", successor), ""},
		{"an unrelated cluster has run here", "LfX", on("c", pair), ""},
		{"this is the copy", "fLf", on("a", copyOf(3)), "c (c:2380) runs as the same member"},
		{"this is the original", "fLf", on("c", copyOf(1)), ""},
		{"the copy has newer data", "fLf", on("a", copyOf(3), newer), ""},
		{"the original has older data", "fLf", on("c", copyOf(1), newer), "runs as the same member"},
		{"it has yet to replay its log", "fLf", all(on("c", copyOf(1), laterTerm), on("a", replaying)), ""},
		{"the later term has fewer writes", "fLf", all(on("c", copyOf(1), laterTerm), on("a", moreWrites)), ""},
		{"its log is longer but of an earlier term", "fLf", all(on("c", copyOf(1), laterTerm), on("a", newer)), "the same"},
		{"the member has moved here", "fLf|f", on("a", copyOf(4)), ""},
		{"the unlisted original is newer", "dLf|f", all(on("a", copyOf(4)), on("d", newer)), "the same member"},
		{"a quorum has accepted the copy", "fLf|f", all(on("a", copyOf(4)), on("d", newer)), ""},
		{"the unlisted original has only a later term", "dLf|f", all(on("a", copyOf(4)), on("d", laterTerm)), ""},
		{"another cluster has most peers", "XLf", nil, "most other peers have the data of cluster 1"},
		{"that cluster never opened", "XLf", on("bc", closed), ""},
		{"that cluster was replaced", "XLf", on("bc", outdated), ""},
	} {
		got := ""
		if halt := edited(c.picture, c.edit).reasonToStop(); halt != nil {
			got = halt.Error()
		}
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: the reason to stop is %q, want %q", c.name, got, c.want)
		}
	}
}

func TestMayResume(t *testing.T) {
	twin := on("c", func(st *status) { st.Member = 1 })
	for _, c := range []struct {
		name, picture string
		edit          edit
		want          bool
	}{
		{"the twin runs", "dLf", twin, false},
		{"the twin has stopped too", "dLf", all(twin, on("c", stopped)), true},
		{"the stopped twin is newer", "dLf", on("c", stopped, func(st *status) { st.Member, st.LastIndex = 1, 7 }),
			false},
		{"the twin is starting", "dLf", on("c", stopped, func(st *status) { st.Info = Info{} }), false},
		{"the twin does not respond", "dL.", nil, false},
		{"the twin was emptied", "dLe", nil, true},
		{"the other cluster has lost its leader", "Xdd", nil, false},
		{"one of the other cluster's peers is silent", "X.d", nil, false},
		{"the other cluster was emptied", "Xee", nil, true},
	} {
		if got := edited(c.picture, c.edit).mayResume(&Halt{Kind: yielding, witness: urlOf(2)}); got != c.want {
			t.Errorf("%s: mayResume = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestResumeAfterCorrectedList(t *testing.T) {
	for _, outnumbered := range []bool{false, true} {
		halt := &Halt{Kind: yielding, witness: "http://elsewhere:2380", outnumbered: outnumbered}
		if got := surveyOf("d..").mayResume(halt); got != outnumbered {
			t.Errorf("with an unlisted witness and outnumbered = %v, mayResume = %v, want the same", outnumbered, got)
		}
	}
}

func TestForgotten(t *testing.T) {
	forgets := func(st *status) { st.Members = st.Members[1:] }
	wantText(t, "an unknown member", edited("dLf", on("b", forgets)).forgotten(), "has never heard of this member")
	if got := edited("dLf", on("b", forgets, askerRemoved)).forgotten(); got != "" {
		t.Errorf("a removed member: got %q, want no text", got)
	}
}
