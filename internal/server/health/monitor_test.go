package health

import (
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/consensus/leader"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

// disk is a fake Metrics. It returns the syncs that the test sets and records the problems.
type disk struct {
	syncs    uint64
	took     time.Duration
	problems map[string]bool
}

func (d *disk) Syncs() (uint64, time.Duration)  { return d.syncs, d.took }
func (d *disk) Problem(kind string, there bool) { d.problems[kind] = there }

// TestProblems checks that a slow disk and a pause are reported and later cleared.
func TestProblems(t *testing.T) {
	d := &disk{problems: map[string]bool{}}
	c := fakeclock.New(time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC))
	m := New(Config{
		ElectionTimeout: time.Second, SpaceOK: func() error { return nil }, Metrics: d, Clock: c, Logger: zap.NewNop(),
	})
	var o observed
	tick := func(after time.Duration, syncs uint64, each time.Duration) {
		d.syncs += syncs
		d.took += time.Duration(syncs) * each
		c.Advance(after)
		m.poll(&o)
	}
	expect := func(kind base.ProblemKind, want string) {
		t.Helper()
		if got := m.Problem(kind); got != want {
			t.Errorf("Problem(%s) = %q, want %q", kind, got, want)
		}
		if d.problems[string(kind)] != (want != "") {
			t.Errorf("metric of problem %s = %v, want %v", kind, d.problems[string(kind)], want != "")
		}
	}
	tick(time.Second, 1, time.Hour) // before the first period
	for range 10 {
		tick(time.Second, 8, 300*time.Millisecond)
	}
	expect(base.ProblemDiskSlow, "the raft log disk is slow: syncs take 300ms on average, which delays writes")
	expect(base.ProblemPaused, "")
	for range 10 {
		tick(time.Second, 100, time.Millisecond)
	}
	expect(base.ProblemDiskSlow, "")
	tick(13*time.Second, 0, 0)
	expect(
		base.ProblemPaused,
		"this process did not run for 12s: it was stopped, its machine was paused, or other processes used all the CPU",
	)
	for range 60 {
		tick(time.Second, 0, 0)
	}
	expect(base.ProblemPaused, "")

	if all := m.ProblemTexts(); len(all) != 0 {
		t.Errorf("remaining problems = %q, want none", all)
	}
}

// TestStreamsEndOnce checks that a stream is ended once, and not at all after it has unregistered.
func TestStreamsEndOnce(t *testing.T) {
	m := New(Config{})
	ended := map[string]int{}
	register := func(name string) (unregister func()) {
		return m.Register(func() { ended[name]++ })
	}
	register("first")
	second := register("second")
	register("third")
	second()
	m.endStreams()
	register("later")
	m.endStreams()
	if len(ended) != 3 || ended["first"] != 1 || ended["third"] != 1 || ended["later"] != 1 {
		t.Errorf("ended streams = %v, want first, third and later, once each", ended)
	}
}

// alone is the transport of a member that cannot reach any other member.
type alone struct{}

func (alone) ActiveSince(base.MemberID) (time.Time, bool) { return time.Time{}, false }

// TestMissingMajority checks that a member without a leader names the missing members.
func TestMissingMajority(t *testing.T) {
	members := membership.NewStore(1)
	for id, name := range map[base.MemberID]string{0x2000: "a", 0x2001: "b", 0x2002: ""} { // one never started
		members.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: membership.Member{ID: id, Name: name}})
	}
	m := New(Config{
		Members: members, Leader: leader.New(leader.Config{ID: 0x2000, Peers: alone{}}),
		Metrics: &disk{problems: map[string]bool{}}, Clock: clock.Real{}, Logger: zap.NewNop(),
	})
	m.reportNoLeader()
	const want = "waiting for a majority: 1 of 3 voting members are connected, missing: b (2001), 2002"
	if got := m.ProblemTexts(); len(got) != 1 || got[0] != want {
		t.Errorf("problems = %q, want %q", got, want)
	}
}

// stray is a fake Generations in which one member, or none if the ID is 0, belongs to another generation.
type stray base.MemberID

func (s stray) OtherGeneration(id base.MemberID) (string, bool) { return "B", id == base.MemberID(s) }
func (stray) OwnGeneration() (string, string)                   { return "A", "choose" }

// TestOtherGenerationWithLeader checks that a member with a leader reports a peer of another generation.
func TestOtherGenerationWithLeader(t *testing.T) {
	members := membership.NewStore(1)
	members.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: membership.Member{ID: 2, Name: "b"}})
	m := New(Config{Members: members, Metrics: &disk{problems: map[string]bool{}}, Logger: zap.NewNop()})
	for _, peer := range []stray{2, 0} {
		m.cfg.Generations = peer
		m.reportOtherGenerations()
		got := strings.Join(m.ProblemTexts(), "")
		if want := peer != 0; strings.Contains(got, "b (2) belongs to B") != want {
			t.Errorf("problems = %q, want them to name the other generation: %v", got, want)
		}
	}
}
