package generation

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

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
