package generation

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
)

const appliedIndex = 10

// other describes another member. The zero value is a Keelson voter that has the same keys and no ID.
type other struct {
	learner, down, etcd, behind bool
	id                          base.GenerationID
	ahead                       int64 // how far its revision is ahead at the same index
	otherHash, noHash           bool
	outvotes                    bool
}

// fixture is member 1, whose state came from etcd, and the other members, whose IDs start at 2.
type fixture struct {
	*Manager
	others  []other
	claimed bool
	last    Verdict
}

func newFixture(t *testing.T, own base.GenerationID, others []other) *fixture {
	t.Helper()
	machine, fs := state.NewMachine(2, 1), memfs.NewMem()
	if err := fs.MkdirAll("r"); err != nil {
		t.Fatal(err)
	}
	opts := revlog.Options{FS: fs, Dir: "r", Inline: true, SegmentBytes: 64 << 10, TailBytes: 4 << 10}
	if _, err := machine.Open(nil, opts, mvcc.Config{Logger: zap.NewNop()}); err != nil {
		t.Fatal(err)
	}
	machine.Generation.Join(base.Lineage{Generation: base.Generation{ID: own}})
	for i, o := range append([]other{{}}, others...) {
		m := membership.Member{ID: base.MemberID(i + 1), PeerURLs: []string{fmt.Sprint(i + 1)}, IsLearner: o.learner}
		change := raftpb.ConfChangeAddNode
		if o.learner {
			change = raftpb.ConfChangeAddLearnerNode
		}
		machine.Members.Apply(change, membership.Change{Member: m})
	}
	life := lifecycle.New(clock.Real{})
	t.Cleanup(func() { life.Stop() })
	f := &fixture{others: others}
	f.Manager = New(Config{
		ID: 1, NewID: func() base.GenerationID { return 99 }, Machine: machine, Member: member{}, Peers: f,
		Attributes: func() *membershippb.ClusterMemberAttrSetRequest { return nil },
		Propose: func(context.Context, []byte) error {
			f.claimed = true
			return nil
		},
		Checkpoint: func(context.Context) error { return nil },
		SameKeys:   f.hash, Publish: func(v Verdict) { f.last = v },
		Clock: clock.Real{}, Life: life, Logger: zap.NewNop(),
	})
	return f
}

type member struct{}

func (member) Applied() base.Index             { return appliedIndex }
func (member) Linearize(context.Context) error { return nil }

func (member) OnApply(_ context.Context, f func()) error {
	f()
	return nil
}

func (f *fixture) ActiveSince(base.MemberID) (time.Time, bool) { return time.Time{}, true }

func (f *fixture) Generation(_ context.Context, url string) (peerapi.GenerationReply, error) {
	o := f.others[url[0]-'2']
	reply := peerapi.GenerationReply{Applied: appliedIndex, Revision: f.revision() + o.ahead}
	reply.Lineage.ID = o.id
	switch {
	case o.down:
		return peerapi.GenerationReply{}, errors.New("no connection")
	case o.etcd:
		return peerapi.GenerationReply{Unsupported: true}, nil
	case o.behind:
		reply.Applied--
	case o.outvotes:
		reply.Outvotes = []base.MemberID{1}
	}
	return reply, nil
}

func (f *fixture) hash(_ context.Context, with []membership.Member, _ int64) map[base.MemberID]bool {
	same := map[base.MemberID]bool{}
	for _, m := range with {
		if o := f.others[m.ID-2]; !o.noHash {
			same[m.ID] = !o.otherHash
		}
	}
	return same
}

// outcome is the state of a member after it has tried to settle its generation.
type outcome struct {
	ID                         base.GenerationID
	Different                  int
	Claimed, Unready, Outvoted bool
}

func (f *fixture) try(t *testing.T) outcome {
	_ = f.settle(t.Context()) // the error only says what the member is waiting for
	return outcome{f.Current().ID, len(f.last.Different), f.claimed, f.last.Problem != "", f.last.Outvoted}
}

func TestSettle(t *testing.T) {
	etcd, down := other{etcd: true}, other{down: true}
	for _, c := range []struct {
		name   string
		own    base.GenerationID
		others []other
		want   outcome
	}{
		{"first among etcd members", 0, []other{etcd, {etcd: true, otherHash: true}}, outcome{Claimed: true}},
		{"nobody has an ID", 0, []other{{}, {}}, outcome{Claimed: true}},
		{"a voter is down", 0, []other{etcd, down}, outcome{}},
		{"a learner is down", 0, []other{etcd, etcd, {learner: true, down: true}}, outcome{}},
		{"a learner is behind", 0, []other{etcd, etcd, {learner: true, behind: true}}, outcome{}},
		{"a learner has an ID", 0, []other{etcd, down, {learner: true, id: 7}}, outcome{ID: 7}},
		{"the member with the ID is behind", 0, []other{etcd, {id: 7, behind: true, otherHash: true}}, outcome{}},
		{"hashes cannot be compared", 0, []other{etcd, {id: 7, noHash: true}}, outcome{}},
		{"no claim without a comparison", 0, []other{{}, {noHash: true}}, outcome{}},
		{"another hash", 0, []other{down, {id: 7, otherHash: true}}, outcome{Different: 1, Unready: true}},
		{"another revision", 0, []other{down, {id: 7, ahead: 1}}, outcome{Different: 1, Unready: true}},
		{"a minority has the ID", 0, []other{etcd, {id: 7, otherHash: true}}, outcome{Different: 1}},
		{"a minority has other keys", 0, []other{{}, {otherHash: true}}, outcome{Different: 1}},
		{"two IDs", 0, []other{{id: 7, otherHash: true}, {id: 8}}, outcome{ID: 8, Different: 1}},
		{"etcd's hash proves nothing", 7, []other{{}, {etcd: true, otherHash: true}}, outcome{ID: 7}},
		{"a tie with an ID", 7, []other{down, {otherHash: true}}, outcome{ID: 7, Different: 1}},
		{
			"outvoted with an ID", 7, []other{down, {otherHash: true, outvotes: true}},
			outcome{ID: 7, Different: 1, Unready: true, Outvoted: true},
		},
	} {
		if got := newFixture(t, c.own, c.others).try(t); got != c.want {
			t.Errorf("%s: outcome = %+v, want %+v", c.name, got, c.want)
		}
	}
}

// TestVerdictOutlastsSilence checks that only a new comparison ends a dispute.
func TestVerdictOutlastsSilence(t *testing.T) {
	f := newFixture(t, 0, []other{{down: true}, {id: 7, otherHash: true, outvotes: true}})
	want := f.try(t)
	f.others[1].down = true
	if got := f.try(t); got != want || !got.Outvoted {
		t.Errorf("outcome while the others are down = %+v, want the member to stay outvoted as in %+v", got, want)
	}
	f.others[1] = other{id: 7}
	if got, want := f.try(t), (outcome{ID: 7}); got != want {
		t.Errorf("outcome once the keys are equal = %+v, want %+v", got, want)
	}
}

// TestSilentMemberIsNamed checks that a member that keeps waiting for a generation ID says which members it waits for
// and what to do, and that following the advice ends the wait.
func TestSilentMemberIsNamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0, []other{{down: true}, {learner: true, down: true}, {behind: true}})
		core, logs := observer.New(zap.WarnLevel)
		ready := make(chan struct{})
		close(ready)
		f.cfg.Logger, f.cfg.Ready = zap.New(core), ready
		f.cfg.Life.Go("generation", f.Run)
		warningsAfter := func(d time.Duration) int {
			f.cfg.Life.Sleep(t.Context(), d)
			synctest.Wait()
			return logs.Len()
		}
		if got := warningsAfter(30 * time.Second); got != 0 {
			t.Errorf("got %d warnings within the time that a restart takes, want none", got)
		}
		if got := warningsAfter(2 * time.Minute); got != 1 {
			t.Fatalf("got %d warnings after minutes of waiting, want 1", got)
		}
		logged := fmt.Sprint(logs.All()[0].ContextMap())
		for _, want := range []string{"member 2 does not respond", "learner 3 does not respond", "member remove 3`"} {
			if !strings.Contains(logged, want) {
				t.Errorf("the warning has the fields %s, want them to contain %q", logged, want)
			}
			if got := fmt.Sprint(f.Obstacle()); !strings.Contains(got, want) {
				t.Errorf("Obstacle = %s, want it to contain %q", got, want)
			}
		}
		if got := warningsAfter(10 * time.Minute); got != 2 || f.claimed {
			t.Fatalf("ten minutes later, got %d warnings and claimed = %v, want 2 and no claim", got, f.claimed)
		}

		f.others[0], f.others[2] = other{}, other{}
		f.cfg.Machine.Members.Apply(raftpb.ConfChangeRemoveNode, membership.Change{Member: membership.Member{ID: 3}})
		warningsAfter(2 * maxPause)
		if !f.claimed {
			t.Error("no ID was claimed after the learner was removed, want a claim")
		}
	})
}
