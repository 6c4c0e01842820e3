package bootstrap

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

// LoneLog is the state of a member that is to become a single-member cluster. ForceNewCluster does not modify it.
type LoneLog struct {
	MemberID  base.MemberID
	HardState *raftpb.HardState // nil if none has been written yet
	// Entries are the contiguous entries after Applied. Earlier entries may be included.
	Entries []*raftpb.Entry
	// Applied is the last applied index. It is committed, even if HardState has a lower commit
	// index.
	Applied     base.Index
	AppliedTerm base.Term
	// Members are the cluster's members as of the Applied index. Removed reports whether this member
	// had been removed by that index.
	Members []membership.Member
	Removed bool
}

// ForcedLog is the log to continue with.
type ForcedLog struct {
	// HardState has the old term and vote. It commits everything in Kept and Appended.
	HardState *raftpb.HardState
	// Kept are the unchanged entries of LoneLog: all of them, unless there is an uncommitted
	// removal of this member.
	Kept []*raftpb.Entry
	// Appended are the entries that follow Kept. These entries and HardState must be durable before the
	// member starts. They may overwrite entries of LoneLog.
	Appended []*raftpb.Entry
	// Others are the other members, sorted by ID. Votes reports whether this member was a voter.
	Others []membership.Member
	Votes  bool
}

// defaultPeerURL is the peer URL that etcd uses for a member that is not in its own member list.
const defaultPeerURL = "http://localhost:2380"

// ForceNewCluster rewrites the log of a lost cluster's surviving member so that the member forms a
// cluster by itself. The member ID and the cluster ID stay the same.
//
//	before   | applied | committed | not known to be committed |
//	after    | applied | committed ............................| add or promote self? | remove others |
//	                                                                                       new commit ^
//
// All entries of the log are committed. The commit index on disk may be old, and any entry may
// have been acknowledged to a client; a new leader would keep them all, too. An entry without a
// quorum does no harm, because its client got no response. There is one exception: a removal of this
// member that is not known to be committed becomes an empty entry.
//
// The member becomes a voter before the others are removed, because raft needs at least one
// voter. A second call appends nothing. ForceNewCluster returns an error if the member was removed
// from the cluster, because its ID cannot be used again.
func ForceNewCluster(l LoneLog) (ForcedLog, error) {
	term, commit := max(l.HardState.GetTerm(), uint64(l.AppliedTerm)), max(l.HardState.GetCommit(), uint64(l.Applied))
	last := uint64(l.Applied)
	if n := len(l.Entries); n > 0 {
		last = max(last, l.Entries[n-1].GetIndex())
		term = max(term, l.Entries[n-1].GetTerm())
	}
	if last < commit {
		return ForcedLog{}, fmt.Errorf("the raft log ends at %d, but entries up to %d were committed: it is damaged; "+
			"use the data directory of another member, or restore a snapshot", last, commit)
	}
	f := ForcedLog{Kept: l.Entries}
	for i, e := range l.Entries {
		if e.GetIndex() > commit && removes(e, l.MemberID) {
			f = ForcedLog{Kept: l.Entries[:i], Appended: withoutRemoval(l.Entries[i:], l.MemberID)}
			break
		}
	}
	others, own, err := membersAfter(l, slices.Concat(f.Kept, f.Appended))
	if err != nil {
		return ForcedLog{}, err
	}
	if own == removed {
		return ForcedLog{}, fmt.Errorf("member %s was removed from its cluster and cannot bootstrap a new one: "+
			"use the data directory of another member, or restore a snapshot", l.MemberID)
	}
	f.Others, f.Votes = others, own == voter
	changes, err := removeOthers(l.MemberID, own, others)
	if err != nil {
		return ForcedLog{}, err
	}
	// Term 0 is before the first election; no entry may have it.
	term = max(term, 1)
	for _, cc := range changes {
		data, err := proto.Marshal(cc)
		if err != nil {
			return ForcedLog{}, err
		}
		last++
		f.Appended = append(f.Appended, &raftpb.Entry{
			Type: raftpb.EntryConfChange.Enum(), Data: data, Term: proto.Uint64(term), Index: proto.Uint64(last),
		})
	}
	f.HardState = &raftpb.HardState{
		Term:   proto.Uint64(term),
		Vote:   proto.Uint64(l.HardState.GetVote()),
		Commit: proto.Uint64(last),
	}
	return f, nil
}

// removes reports whether entry e removes the member with the given ID.
func removes(e *raftpb.Entry, id base.MemberID) bool {
	var cc raftpb.ConfChange
	return e.GetType() == raftpb.EntryConfChange && proto.Unmarshal(e.Data, &cc) == nil &&
		cc.GetType() == raftpb.ConfChangeRemoveNode && cc.GetNodeId() == uint64(id)
}

// withoutRemoval returns the entries with each removal of the member replaced by an empty
// entry.
func withoutRemoval(entries []*raftpb.Entry, id base.MemberID) []*raftpb.Entry {
	out := slices.Clone(entries)
	for i, e := range out {
		if removes(e, id) {
			out[i] = &raftpb.Entry{Term: e.Term, Index: e.Index}
		}
	}
	return out
}

// memberRole is the role of a member.
type memberRole int

const (
	unknown memberRole = iota // not added yet
	voter
	learner
	removed
)

// membersAfter returns the membership that results from the configuration changes after l.Applied. It
// cannot know whether a change will be rejected when it is applied, but removing a member twice is harmless.
func membersAfter(l LoneLog, entries []*raftpb.Entry) (others []membership.Member, own memberRole, err error) {
	ids, urls := map[base.MemberID]memberRole{}, map[base.MemberID][]string{}
	if l.Removed {
		ids[l.MemberID] = removed
	}
	for _, m := range l.Members {
		ids[m.ID], urls[m.ID] = voter, m.PeerURLs
		if m.IsLearner {
			ids[m.ID] = learner
		}
	}
	for _, e := range entries {
		if e.GetType() != raftpb.EntryConfChange || base.Index(e.GetIndex()) <= l.Applied {
			continue
		}
		var cc raftpb.ConfChange
		if err := proto.Unmarshal(e.Data, &cc); err != nil {
			return nil, unknown, fmt.Errorf("entry %d: configuration change: %w", e.GetIndex(), err)
		}
		var ch membership.Change
		if len(cc.Context) > 0 {
			if err := json.Unmarshal(cc.Context, &ch); err != nil {
				return nil, unknown, fmt.Errorf("entry %d: configuration change: %w", e.GetIndex(), err)
			}
		}
		id := base.MemberID(cc.GetNodeId())
		if len(ch.PeerURLs) > 0 {
			urls[id] = ch.PeerURLs
		}
		switch {
		case cc.GetType() == raftpb.ConfChangeAddNode && (ids[id] == unknown || ids[id] == learner && ch.IsPromote):
			ids[id] = voter
		case cc.GetType() == raftpb.ConfChangeAddLearnerNode && ids[id] == unknown:
			ids[id] = learner
		case cc.GetType() == raftpb.ConfChangeRemoveNode && ids[id] != unknown: // permanently
			ids[id] = removed
		}
	}
	own = ids[l.MemberID]
	for _, id := range slices.Sorted(maps.Keys(ids)) {
		if id != l.MemberID && ids[id] != removed {
			others = append(others, membership.Member{ID: id, PeerURLs: urls[id], IsLearner: ids[id] == learner})
		}
	}
	return others, own, nil
}

// removeOthers returns the changes that make this member the only one.
func removeOthers(id base.MemberID, own memberRole, others []membership.Member) ([]*raftpb.ConfChange, error) {
	var changes []*raftpb.ConfChange
	if own != voter {
		add := membership.Change{Member: membership.Member{ID: id, PeerURLs: []string{defaultPeerURL}}}
		if own == learner {
			add = membership.Change{Member: membership.Member{ID: id}, IsPromote: true}
		}
		context, err := json.Marshal(add)
		if err != nil {
			return nil, err
		}
		changes = append(changes, &raftpb.ConfChange{
			Type: raftpb.ConfChangeAddNode.Enum(), NodeId: proto.Uint64(uint64(id)), Context: context,
		})
	}
	for _, o := range others {
		changes = append(
			changes,
			&raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: proto.Uint64(uint64(o.ID))},
		)
	}
	return changes, nil
}

// QuorumError means that the old cluster still has a majority.
type QuorumError struct{ Responded []base.MemberID }

func (e *QuorumError) Error() string {
	return fmt.Sprintf(
		"members %v of this member's cluster are running and form a majority: start without --force-new-cluster; "+
			"to abandon the cluster anyway, stop those members first",
		e.Responded,
	)
}

// CheckLost asks the other members whether they are running. It returns a *QuorumError if they form a
// majority, counting this member if it is a voter. Forcing a new cluster in that case would lose the
// other members' later writes and make those members stop.
func CheckLost(ctx context.Context, f ForcedLog, cluster base.ClusterID, d Deps) error {
	voters, up := 0, 0
	if f.Votes {
		voters, up = 1, 1
	}
	responded := make([]bool, len(f.Others))
	var asking sync.WaitGroup
	for i, m := range f.Others {
		if m.IsLearner {
			continue
		}
		voters++
		asking.Go(func() {
			for _, u := range m.PeerURLs {
				ctx, cancel := withTimeout(ctx, d.Clock, askNewTimeout)
				_, its, err := d.Peers.Members(ctx, u)
				cancel()
				responded[i] = responded[i] || err == nil && its == cluster
			}
		})
	}
	asking.Wait()
	var e QuorumError
	for i, m := range f.Others {
		if responded[i] {
			e.Responded = append(e.Responded, m.ID)
			up++
		}
	}
	if len(e.Responded) > 0 && up > voters/2 {
		return &e
	}
	return nil
}
