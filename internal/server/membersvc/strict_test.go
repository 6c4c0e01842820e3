package membersvc

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/consensus/leader"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

const ownID = 1

// link is what one member knows about another member.
type link struct {
	nodeState string // "v" voter, "l" learner; upper case: never started
	active    time.Duration
}

// connections records since when each of the other members has been connected.
type connections map[base.MemberID]time.Time

func (c connections) ActiveSince(id base.MemberID) (time.Time, bool) {
	t, ok := c[id]
	return t, ok
}

// newStrict creates member 1 of a cluster with the given other members. A link whose active field is 0 is not
// connected.
func newStrict(others []link) *Manager {
	now := time.Unix(1e9, 0)
	clk, members, peers := fakeclock.New(now), membership.NewStore(9), connections{}
	add := func(id base.MemberID, name string, learner bool) {
		members.Apply(
			raftpb.ConfChangeAddNode,
			membership.Change{Member: membership.Member{ID: id, Name: name, IsLearner: learner}},
		)
	}
	add(ownID, "m", false)
	for i, o := range others {
		id := base.MemberID(i + 2)
		name := "n"
		if o.nodeState == "V" || o.nodeState == "L" {
			name = ""
		}
		add(id, name, o.nodeState == "l" || o.nodeState == "L")
		if o.active > 0 {
			peers[id] = now.Add(-o.active)
		}
	}
	return New(Config{
		ID: ownID, Strict: true, Members: members, Clock: clk, Logger: zap.NewNop(),
		Leader: leader.New(leader.Config{ID: ownID, Members: members, Peers: peers, Clock: clk}),
	})
}

// TestStrictReconfig is a table-driven test of which membership changes a cluster allows.
func TestStrictReconfig(t *testing.T) {
	const old, young = 5 * time.Second, 4999 * time.Millisecond
	v, down, fresh, unstarted := link{"v", old}, link{"v", 0}, link{"v", young}, link{"V", old}
	learner := link{"l", old}
	add, addLearner, promote := "add", "add learner", "promote"
	for _, c := range []struct {
		others []link
		do     string
		id     base.MemberID // the member to remove
		want   error
	}{
		{nil, add, 0, nil},
		{nil, addLearner, 0, nil},
		{nil, promote, 0, nil},
		{nil, "remove", ownID, errs.ErrMemberNotEnoughStarted},
		{nil, "remove", 77, nil}, // the unknown ID is only detected when the change is applied
		{[]link{learner}, add, 0, nil},
		{[]link{learner}, "remove", 2, nil},
		{[]link{v}, add, 0, nil},
		{[]link{down}, add, 0, errs.ErrUnhealthy},
		{[]link{fresh}, add, 0, errs.ErrUnhealthy},
		{[]link{unstarted}, add, 0, errs.ErrMemberNotEnoughStarted}, // takes precedence over ErrUnhealthy
		{[]link{{"V", 0}}, add, 0, errs.ErrMemberNotEnoughStarted},
		{[]link{unstarted}, addLearner, 0, nil},
		{[]link{down}, addLearner, 0, errs.ErrUnhealthy},
		{[]link{unstarted}, promote, 0, nil},
		{[]link{{"V", 0}, {"V", 0}}, promote, 0, errs.ErrMemberNotEnoughStarted},
		{[]link{v, v}, add, 0, nil},
		{[]link{v, down}, add, 0, errs.ErrUnhealthy}, // 3 of 4 are needed
		{[]link{v, v, down}, add, 0, nil},            // 3 of 5 are enough
		{[]link{v, down, down}, add, 0, errs.ErrUnhealthy},
		{[]link{v, v, unstarted}, add, 0, nil},
		{[]link{v}, "remove", 2, nil},
		{[]link{fresh}, "remove", 2, errs.ErrUnhealthy},
		{[]link{down}, "remove", 2, nil}, // the member did not contribute to the quorum
		{[]link{down}, "remove", ownID, errs.ErrUnhealthy},
		{[]link{unstarted}, "remove", ownID, errs.ErrMemberNotEnoughStarted},
		{[]link{v, v}, "remove", 2, nil},
		{[]link{v, v}, "remove", ownID, nil},
		{[]link{v, fresh}, "remove", 2, errs.ErrUnhealthy},
		{[]link{v, down}, "remove", 2, errs.ErrUnhealthy},
		{[]link{v, down}, "remove", 3, nil},
		{[]link{v, unstarted}, "remove", 2, errs.ErrMemberNotEnoughStarted},
		{[]link{v, v, learner}, "remove", 4, nil},
		{[]link{learner, v, fresh}, "remove", 3, errs.ErrUnhealthy},
	} {
		t.Run(fmt.Sprintf("%v %s %d", c.others, c.do, c.id), func(t *testing.T) {
			// Learners make no difference, whatever their state.
			for _, learners := range [][]link{
				nil,
				{learner},
				{{"l", 0}},
				{{"L", 0}},
				{learner, learner, {"L", old}, {"l", young}},
			} {
				m := newStrict(slices.Concat(c.others, learners))
				check := func() error {
					switch c.do {
					case add:
						return m.checkAdd(false)
					case addLearner:
						return m.checkAdd(true)
					case promote:
						return m.checkPromote()
					}
					return m.checkRemove(c.id)
				}
				if err := check(); !errors.Is(err, c.want) {
					t.Errorf("with %v: %v, want %v", learners, err, c.want)
				}
				m.cfg.Strict = false
				if err := check(); err != nil {
					t.Errorf("with strict checks disabled: got error %v, want nil", err)
				}
			}
		})
	}
}
