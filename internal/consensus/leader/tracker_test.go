package leader

import (
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

// TestLeadersSeen checks that every leader that appears is counted, as in etcd, including the first one
// and one that returns. Only a change to a different member fails the read rounds in progress.
func TestLeadersSeen(t *testing.T) {
	l := New(Config{ID: 9, Clock: clock.Real{}})
	for i, step := range []struct {
		leader base.MemberID
		seen   bool
		after  base.MemberID
	}{
		{0, false, 0}, {1, true, 0}, {1, false, 0}, {0, false, 0}, {1, true, 0},
		{2, true, 1}, {0, false, 0}, {3, true, 2},
	} {
		if seen, after := l.note(replica.State{Leader: step.leader}); seen != step.seen || after != step.after {
			t.Errorf("step %d: note(leader %d) = %v, %d; want %v, %d",
				i, step.leader, seen, after, step.seen, step.after)
		}
	}
}

// TestSince checks that Since returns the time of the last election, however often the state is reported.
func TestSince(t *testing.T) {
	clk := fakeclock.New(time.Unix(1000, 0))
	l := New(Config{ID: 9, Clock: clk})
	for i, step := range []struct {
		leader base.MemberID
		since  int64 // 0 if the member is not the leader
	}{{1, 0}, {9, 1002}, {9, 1002}, {0, 0}, {9, 1005}, {1, 0}} {
		clk.Advance(time.Second)
		l.note(replica.State{Leader: step.leader, IsLeader: step.leader == 9})
		want := time.Time{}
		if step.since != 0 {
			want = time.Unix(step.since, 0)
		}
		if got := l.Since(); !got.Equal(want) {
			t.Errorf("step %d: leads since %v, want %v", i, got, want)
		}
	}
}

// connections maps each of the other members to the time at which it connected.
type connections map[base.MemberID]time.Time

func (c connections) ActiveSince(id base.MemberID) (time.Time, bool) {
	since, ok := c[id]
	return since, ok
}

// TestHeir checks that the leadership goes to the longest-connected voter, and never to this member.
func TestHeir(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	vs := []membership.Member{{ID: 9}, {ID: 1}, {ID: 2}, {ID: 3}}
	for _, c := range []struct {
		peers connections
		heir  base.MemberID
	}{
		{connections{9: at(1), 1: at(5), 2: at(3), 3: at(4)}, 2},
		{connections{9: at(1), 3: at(9)}, 3},
		{connections{9: at(1), 7: at(2)}, 0}, // 7 is a learner
	} {
		if heir := New(Config{ID: 9, Peers: c.peers}).longestConnected(vs); heir != c.heir {
			t.Errorf("%v: member %v, want %v", c.peers, heir, c.heir)
		}
	}
}
