package autopilot

import (
	"context"
	"fmt"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/consensus/replica"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

// fakeMember is a member that records what its pilot does.
type fakeMember struct {
	info     Info
	progress replica.Progress
	changes  []Change
	stopped  bool
}

func (m *fakeMember) Info() Info                        { return m.info }
func (m *fakeMember) IsRemoved(id base.MemberID) bool   { return id == 0xdead }
func (m *fakeMember) IsRoot(c control.Credentials) bool { return c.Password == "stored" }
func (m *fakeMember) Reclaim(context.Context) error     { return nil }
func (m *fakeMember) Dial(base.MemberID, []string)      {}
func (m *fakeMember) Ended() <-chan error               { return nil }
func (m *fakeMember) Stop()                             { m.stopped = true }

func (m *fakeMember) Progress(context.Context) (replica.Progress, bool) {
	return m.progress, m.progress.Term != 0
}

func (m *fakeMember) Apply(_ context.Context, term base.Term, _ []membership.Member, c Change) error {
	if term != m.progress.Term {
		return fmt.Errorf("the change is for term %d", term)
	}
	m.changes = append(m.changes, c)
	return nil
}

type progressOf = map[base.MemberID]replica.MemberProgress

// firstChange shows the leader the same survey every second, and describes its first change. Raft hears from the
// members that respond, except where the given progress says otherwise.
func firstChange(ctx context.Context, s *survey, raft progressOf) string {
	m := &fakeMember{progress: replica.Progress{Term: 2, Members: progressOf{}}}
	for _, st := range s.fellows((*status).hasLeader) {
		m.progress.Members[st.Member] = replica.MemberProgress{Match: 9, RecentActive: true}
	}
	for id, progress := range raft {
		m.progress.Members[id] = progress
	}
	clk := fakeclock.New(epoch)
	p := New(Config{MaxLearners: 1, Clock: clk, Logger: zap.NewNop(), NewID: func() uint64 { return 1 }})
	p.member = m
	for waited := time.Duration(0); ; waited += time.Second {
		p.timers.begin(clk.Now())
		obstacle, _ := p.lead(ctx, s)
		switch {
		case len(m.changes) > 0:
			c := m.changes[0]
			return fmt.Sprintf("after %v: %s %s at %s", waited, c.Action, c.Member.Name, address(c.Member.PeerURLs[0]))
		case waited > stuckLearnerTime && obstacle == "":
			return "nothing"
		case waited > stuckLearnerTime:
			return "blocked: " + obstacle
		}
		clk.Advance(time.Second)
	}
}

func TestLead(t *testing.T) {
	const elsewhere = "http://elsewhere:2380"
	active := replica.MemberProgress{Match: 9, RecentActive: true}
	impaired := replica.MemberProgress{Match: 9, RecentActive: true, Impaired: true}
	for _, c := range []struct {
		name, picture string
		edit          edit
		raft          progressOf
		want          string
	}{
		{"a whole cluster", "Lff", nil, nil, "nothing"},
		{"silence is not loss", "Lf.", nil, nil, "nothing"},
		{"a lost disk", "Lfw", nil, nil, "after 5s: remove c"},
		{"an empty peer that does not ask", "Lfe", nil, nil, "nothing"},
		{"a peer that is founding", "Lfw", on("c", func(st *status) { st.Founding = true }), nil, "nothing"},
		{"a peer that is not empty", "Lfw", on("c", func(st *status) { st.Empty = false }), nil, "nothing"},
		{"a peer at the wrong address", "Lfw", on("c", lost), nil, "nothing"},
		{"raft hears from the old member", "Lfw", nil, progressOf{3: active}, "cannot join while member 3"},
		{"raft hears from an impaired one", "Lfw", nil, progressOf{3: impaired}, "blocked: checking that the former"},
		{"the old member responds elsewhere", "Lfw|-", func(s *survey) {
			s.responses[3].status = surveyOf("Lff").peer('c')
			s.peer('d').Run++
		},
			progressOf{3: {}}, "cannot join while member 3"},
		{"never below size - 1", "Lffw-", nil, nil, "only 3 voters would remain for 5 peers"},
		{"the rest is not healthy", "Lfw", nil, progressOf{2: impaired}, "only 1 of the other 2 voters are healthy"},
		{"the rest awaits a snapshot", "Lfw", nil, progressOf{2: {RecentActive: true, Snapshot: true}}, "only 1 of"},
		{"an unreadable list", "Lfw", on("a", func(st *status) { st.List = nil }), nil, "nothing"},
		{"a copied disk", "Lffff", on("e", func(st *status) { st.Member = 4 }), nil, "have the data of member d"},

		{"a free seat", "Lfn", nil, nil, "after 0s: add_learner c at c:2380"},
		{"a joiner at the wrong address", "Lfn", on("c", lost), nil, "nothing"},
		{"a full cluster", "Lfn|f", all(registered(4, urlOf(1)), on("b", lost)), nil, "a listed voter for every peer"},
		{"a voter has moved out of the list", "Lfn|f", registered(4, urlOf(1)), nil, "add_learner c"},
		{"one learner at a time", "Lffln", on("d", func(st *status) { st.Ready = false }), nil, "--max-learners is 1"},
		{"a stuck learner", "Lff,n", nil, nil, "after 5m0s: remove d"},
		{"a learner that has caught up", "Lfl", nil, nil, "after 10s: promote c"},
		{"a learner of a closed cluster", "Lfl", on("abc", closed), nil, "after 0s: promote c"},
		{"a learner that lags", "Lfl", nil, progressOf{3: {Match: 8, RecentActive: true}}, "nothing"},
		{"an impaired learner", "Lfl", nil, progressOf{3: impaired}, "nothing"},
		{"a learner that is not ready", "Lfl", on("c", func(st *status) { st.Ready = false }), nil, "nothing"},
		{"a learner at a voter's seat", "Lfl.-", registered(4, urlOf(2)), progressOf{4: active}, "nothing"},
		{"an operator's learner", "Lff|,", nil, nil, "nothing"},
		{"an unlisted learner", "Lfn|l", on("c", func(st *status) { st.Wants = 0 }), nil, "after 10s: remove d"},
		{"an unlisted learner stays one", "Lf-|l", nil, nil, "is not listed, but stays a member"},

		{"too many voters", "Lff|ff", nil, nil, "after 10s: remove d"},
		{"those that are down go first", "Lff|f.", nil, nil, "after 10s: remove e"},
		{"no replacement yet", "Lfn|f", on("c", func(st *status) { st.Wants = 0 }), nil, "nothing"},
		{"a replacement joins", "Lfn|f", nil, nil, "after 0s: add_learner c"},
		{"remove, then promote", "Lfl|f", nil, nil, "after 10s: remove d"},
		{"no promotion without the removal", "Lfl|f", on("b", otherList), nil, "blocked: d is not listed"},
		{"a listed voter disagrees", "Lff|ff", on("c", otherList), nil, "c does not have the same --peers"},
		{"a minority agrees", "L|ff", on("bc", otherList), nil, "only 1 of the 3 voters have the same"},
		{"a silent name may be an alias", "Lf-|ff", nil, nil, "may be another name for it"},
		{"the leader hands over", "fff|L", func(s *survey) { s.self = s.peer('d') }, nil, "after 10s: hand_over a"},
		{"the leader goes last", "fff|Lf", func(s *survey) { s.self = s.peer('d') }, nil, "after 10s: remove e"},
		{"no listed voter", "nnn|Lff", func(s *survey) { s.self = s.peer('d') }, nil, "no voter is in --peers"},

		{"a new address", "Lff", registered(3, elsewhere), nil, "after 10s: move c at c:2380"},
		{"swapped addresses", "Lff", all(registered(2, urlOf(2)), registered(3, urlOf(1))), nil, "move b at moving-2."},
		{"a member has a dead one's address", "Lf-|.", registered(4, urlOf(1)), nil, "after 5s: remove d"},
	} {
		wantText(t, c.name, firstChange(t.Context(), edited(c.picture, c.edit), c.raft), c.want)
	}
}

func TestHorizon(t *testing.T) {
	var h horizon
	for _, c := range []struct {
		at         time.Duration
		term       base.Term
		last, want base.Index
	}{
		{0, 2, 10, 10},
		{time.Second, 2, 20, 10},
		{1500 * time.Millisecond, 2, 25, 10},
		{2 * time.Second, 2, 30, 20},
		{2100 * time.Millisecond, 3, 40, 40},
	} {
		if got := h.advance(epoch.Add(c.at), c.term, c.last); got != c.want {
			t.Errorf("after %v in term %d, advance(%d) = %d, want %d", c.at, c.term, c.last, got, c.want)
		}
	}
}
