package bootstrap

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/state/membership"
)

// logEntry returns a normal entry, or a configuration change.
func logEntry(t *testing.T, index, term uint64, cc *raftpb.ConfChange) *raftpb.Entry {
	t.Helper()
	e := &raftpb.Entry{Index: proto.Uint64(index), Term: proto.Uint64(term)}
	if cc != nil {
		e.Type = raftpb.EntryConfChange.Enum()
		var err error
		if e.Data, err = proto.Marshal(cc); err != nil {
			t.Fatal(err)
		}
	}
	return e
}

func change(t *testing.T, typ raftpb.ConfChangeType, ch membership.Change) *raftpb.ConfChange {
	t.Helper()
	cc := &raftpb.ConfChange{Type: typ.Enum(), NodeId: proto.Uint64(uint64(ch.ID))}
	if typ != raftpb.ConfChangeRemoveNode {
		var err error
		if cc.Context, err = json.Marshal(ch); err != nil {
			t.Fatal(err)
		}
	}
	return cc
}

func named(id base.MemberID) membership.Member {
	return membership.Member{ID: id, PeerURLs: []string{fmt.Sprintf("http://h%d:1", id)}}
}

func learning(id base.MemberID) membership.Member {
	m := named(id)
	m.IsLearner = true
	return m
}

func hardState(term, vote, commit uint64) *raftpb.HardState {
	return &raftpb.HardState{Term: proto.Uint64(term), Vote: proto.Uint64(vote), Commit: proto.Uint64(commit)}
}

func TestForceNewCluster(t *testing.T) {
	add := func(id base.MemberID) *raftpb.ConfChange {
		return change(t, raftpb.ConfChangeAddNode, membership.Change{Member: named(id)})
	}
	addLearner := func(id base.MemberID) *raftpb.ConfChange {
		return change(t, raftpb.ConfChangeAddLearnerNode, membership.Change{Member: learning(id)})
	}
	promote := func(id base.MemberID) *raftpb.ConfChange {
		return change(t, raftpb.ConfChangeAddNode, membership.Change{Member: membership.Member{ID: id}, IsPromote: true})
	}
	remove := func(id base.MemberID) *raftpb.ConfChange {
		return change(t, raftpb.ConfChangeRemoveNode, membership.Change{Member: membership.Member{ID: id}})
	}
	entry := func(index, term uint64, cc *raftpb.ConfChange) *raftpb.Entry { return logEntry(t, index, term, cc) }
	for _, row := range []struct {
		name string
		in   LoneLog
		want string // "term,vote,commit kept N: appended entries"
	}{
		{"three members", LoneLog{MemberID: 1, HardState: hardState(7, 3, 12), Applied: 10, AppliedTerm: 6,
			Entries: []*raftpb.Entry{entry(11, 7, nil), entry(12, 7, nil), entry(13, 7, nil)},
			Members: []membership.Member{named(1), named(2), learning(3)}},
			"7,3,15 kept 3: 14/7 remove 2, 15/7 remove 3"},
		{"commit written late", LoneLog{MemberID: 1, HardState: hardState(7, 1, 4), Applied: 10, AppliedTerm: 7,
			Entries: []*raftpb.Entry{entry(11, 7, nil)}, Members: []membership.Member{named(1), named(2)}},
			"7,1,12 kept 1: 12/7 remove 2"},
		{"alone already", LoneLog{MemberID: 1, HardState: hardState(7, 1, 11), Applied: 10, AppliedTerm: 7,
			Entries: []*raftpb.Entry{entry(11, 7, nil)}, Members: []membership.Member{named(1)}},
			"7,1,11 kept 1:"},
		{"a learner", LoneLog{MemberID: 3, HardState: hardState(7, 0, 10), Applied: 10, AppliedTerm: 7,
			Members: []membership.Member{named(1), named(2), learning(3)}},
			"7,0,13 kept 0: 11/7 promote 3, 12/7 remove 1, 13/7 remove 2"},
		{"changes behind applied", LoneLog{MemberID: 1, HardState: hardState(2, 1, 8), Applied: 0,
			Entries: []*raftpb.Entry{entry(1, 1, add(1)), entry(2, 1, add(2)), entry(3, 2, addLearner(5)),
				entry(4, 2, promote(5)), entry(5, 2, remove(2)), entry(6, 2, add(6)), entry(7, 2, nil), entry(8, 2, add(2)),
				entry(9, 2, add(9))}},
			"2,1,12 kept 9: 10/2 remove 5, 11/2 remove 6, 12/2 remove 9"},
		{"not added yet", LoneLog{MemberID: 4, HardState: hardState(2, 0, 2),
			Entries: []*raftpb.Entry{entry(1, 1, add(1)), entry(2, 1, add(2))}},
			`2,0,5 kept 2: 3/2 add 4 {"id":4,"peerURLs":["http://localhost:2380"]}, 4/2 remove 1, 5/2 remove 2`},
		{"empty log", LoneLog{MemberID: 4}, `1,0,1 kept 0: 1/1 add 4 {"id":4,"peerURLs":["http://localhost:2380"]}`},
		{"entries before applied", LoneLog{MemberID: 1, HardState: hardState(3, 1, 5), Applied: 4, AppliedTerm: 3,
			Entries: []*raftpb.Entry{entry(3, 3, add(9)), entry(4, 3, remove(9)), entry(5, 3, nil)},
			Members: []membership.Member{named(1)}},
			"3,1,5 kept 3:"},
		{"a refused second add of a learner", LoneLog{MemberID: 3, HardState: hardState(3, 1, 5), Applied: 4, AppliedTerm: 3,
			Entries: []*raftpb.Entry{entry(5, 3, add(3))}, Members: []membership.Member{named(1), learning(3)}},
			"3,1,7 kept 1: 6/3 promote 3, 7/3 remove 1"},
		{"removed", LoneLog{MemberID: 1, HardState: hardState(3, 1, 5), Applied: 5, Removed: true,
			Members: []membership.Member{named(2)}},
			"member 1 was removed from its cluster and cannot bootstrap a new one: " +
				"use the data directory of another member, or restore a snapshot"},
		{"removed behind applied",
			LoneLog{MemberID: 1, HardState: hardState(3, 1, 5), Applied: 4, Entries: []*raftpb.Entry{entry(5, 3, remove(1))},
				Members: []membership.Member{named(1), named(2)}},
			"member 1 was removed from its cluster and cannot bootstrap a new one: " +
				"use the data directory of another member, or restore a snapshot"},
		{"removal not known to be committed", LoneLog{MemberID: 1, HardState: hardState(3, 1, 4), Applied: 4,
			Entries: []*raftpb.Entry{entry(5, 3, nil), entry(6, 3, remove(1)), entry(7, 3, nil)},
			Members: []membership.Member{named(1), named(2)}},
			"3,1,8 kept 1: 6/3 empty, 7/3 empty, 8/3 remove 2"},
		{"term of the last entry", LoneLog{MemberID: 1, Applied: 4, AppliedTerm: 2,
			Entries: []*raftpb.Entry{entry(5, 3, nil)}, Members: []membership.Member{named(1), named(2)}},
			"3,0,6 kept 1: 6/3 remove 2"},
		{"log cut short", LoneLog{MemberID: 1, HardState: hardState(3, 1, 9), Applied: 4,
			Entries: []*raftpb.Entry{entry(5, 3, nil)}, Members: []membership.Member{named(1)}},
			"the raft log ends at 5, but entries up to 9 were committed: it is damaged; use the data directory of another member, or restore a snapshot"},
	} {
		t.Run(row.name, func(t *testing.T) {
			f, err := ForceNewCluster(row.in)
			got := ""
			if err != nil {
				got = err.Error()
			} else {
				got = printForced(t, f)
				checkAlone(t, row.in, f)
			}
			if got != row.want {
				t.Errorf("\n got  %s\n want %s", got, row.want)
			}
		})
	}
}

// TestCheckLost checks that a new cluster is forced only if the old one has no majority.
func TestCheckLost(t *testing.T) {
	up := func(ids ...base.MemberID) map[string][]membership.Member {
		m := map[string][]membership.Member{}
		for _, id := range ids {
			m[named(id).PeerURLs[0]] = nil
		}
		return m
	}
	for _, c := range []struct {
		name     string
		others   []membership.Member
		votes    bool
		up       map[string][]membership.Member
		cluster  base.ClusterID
		rejected bool
	}{
		{"alone", nil, true, up(), 7, false},
		{"one of three", []membership.Member{named(2), named(3)}, true, up(), 7, false},
		{"two of three", []membership.Member{named(2), named(3)}, true, up(3), 7, true},
		{"three of three", []membership.Member{named(2), named(3)}, true, up(2, 3), 7, true},
		{"two of four", []membership.Member{named(2), named(3), named(4)}, true, up(3), 7, false},
		{"a learner, and one of two voters", []membership.Member{named(2), named(3)}, false, up(3), 7, false},
		{"a learner, and its only voter", []membership.Member{named(2)}, false, up(2), 7, true},
		{"learners only", []membership.Member{learning(2), learning(3)}, true, up(2, 3), 7, false},
		{"another cluster at the same address", []membership.Member{named(2)}, true, up(2), 8, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			peers := syncedPeers{&sync.Mutex{}, &fakePeers{members: c.up, cluster: c.cluster}}
			err := CheckLost(
				t.Context(),
				ForcedLog{Others: c.others, Votes: c.votes},
				7,
				Deps{Peers: peers, Clock: clock.Real{}},
			)
			var quorum *QuorumError
			if errors.As(err, &quorum) != c.rejected || err != nil && !c.rejected {
				t.Errorf("CheckLost = %v; want a QuorumError: %t", err, c.rejected)
			}
		})
	}
}

// syncedPeers is a fakePeers that is safe for concurrent use.
type syncedPeers struct {
	*sync.Mutex
	*fakePeers
}

func (p syncedPeers) Members(ctx context.Context, url string) ([]membership.Member, base.ClusterID, error) {
	p.Lock()
	defer p.Unlock()
	return p.fakePeers.Members(ctx, url)
}

func printForced(t *testing.T, f ForcedLog) string {
	t.Helper()
	var changes []string
	for _, e := range f.Appended {
		if e.GetType() == raftpb.EntryNormal {
			changes = append(changes, fmt.Sprintf("%d/%d empty", e.GetIndex(), e.GetTerm()))
			continue
		}
		var cc raftpb.ConfChange
		if err := proto.Unmarshal(e.Data, &cc); err != nil {
			t.Fatal(err)
		}
		what := fmt.Sprintf("remove %d", cc.GetNodeId())
		if cc.GetType() == raftpb.ConfChangeAddNode {
			what = fmt.Sprintf("add %d %s", cc.GetNodeId(), cc.Context)
			if strings.Contains(string(cc.Context), "isPromote") {
				what = fmt.Sprintf("promote %d", cc.GetNodeId())
			}
		}
		changes = append(changes, fmt.Sprintf("%d/%d %s", e.GetIndex(), e.GetTerm(), what))
	}
	return strings.TrimSpace(
		fmt.Sprintf("%d,%d,%d kept %d: %s", f.HardState.GetTerm(), f.HardState.GetVote(), f.HardState.GetCommit(),
			len(f.Kept), strings.Join(changes, ", ")),
	)
}

// checkAlone applies the log as a member would. It checks that there is always a voter once the first
// has been added, and that this member is the only voter at the end.
func checkAlone(t *testing.T, in LoneLog, f ForcedLog) {
	t.Helper()
	store := membership.NewStore(1)
	for _, m := range in.Members {
		store.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: m})
	}
	for _, e := range slices.Concat(f.Kept, f.Appended) {
		if e.GetType() != raftpb.EntryConfChange || base.Index(e.GetIndex()) <= in.Applied {
			continue
		}
		var cc raftpb.ConfChange
		if err := proto.Unmarshal(e.Data, &cc); err != nil {
			t.Fatal(err)
		}
		if ch, err := store.Validate(&cc); err == nil {
			store.Apply(cc.GetType(), ch)
		}
		if len(store.ConfState().Voters) == 0 {
			t.Fatalf("no voters after entry %d", e.GetIndex())
		}
	}
	if cs := store.ConfState(); !slices.Equal(cs.Voters, []uint64{uint64(in.MemberID)}) || len(cs.Learners) > 0 {
		t.Errorf("ConfState() = %v, want this member as the only voter and no learners", cs)
	}
}

func TestForceDamagedChange(t *testing.T) {
	e := logEntry(t, 1, 1, &raftpb.ConfChange{})
	for _, data := range [][]byte{{0xff}, []byte("\x22\x01{")} {
		e.Data = data
		if _, err := ForceNewCluster(
			LoneLog{MemberID: 1, HardState: hardState(1, 1, 1), Entries: []*raftpb.Entry{e}},
		); err == nil {
			t.Errorf("ForceNewCluster with entry data %x succeeded, want an error", data)
		}
	}
}
