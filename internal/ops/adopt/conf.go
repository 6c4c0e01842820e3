package adopt

import (
	"fmt"
	"iter"
	"slices"

	"github.com/coreos/go-semver/semver"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/state"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/wal"
)

// membershipEntries are the entries of a raft log that change the membership or the cluster
// version, ascending by index.
type membershipEntries []*raftpb.Entry

// add records the next log entry, which overrides any earlier entries at or after its index.
func (c *membershipEntries) add(e *raftpb.Entry, class state.EntryClass) {
	for n := len(*c); n > 0 && (*c)[n-1].GetIndex() >= e.GetIndex(); n-- {
		*c = (*c)[:n-1]
	}
	if class == state.MembershipEntry {
		*c = append(*c, e)
	}
}

// between yields the entries whose index is in the range (after, last]. The yielded ConfChange is nil unless
// the entry is a valid configuration change.
func (c membershipEntries) between(after, last base.Index) iter.Seq2[*raftpb.Entry, *raftpb.ConfChange] {
	return func(yield func(*raftpb.Entry, *raftpb.ConfChange) bool) {
		for _, e := range c {
			if index := base.Index(e.GetIndex()); index <= after || index > last {
				continue
			}
			change := new(raftpb.ConfChange)
			if e.GetType() != raftpb.EntryConfChange || proto.Unmarshal(e.GetData(), change) != nil {
				change = nil
			}
			if !yield(e, change) {
				return
			}
		}
	}
}

// resolveMembers finds the members and raft's configuration at the applied index.
func (o *original) resolveMembers() error {
	applied := o.applied.Index
	var last wal.Snapshot
	for _, s := range o.log.Snapshots {
		if s.Index <= applied {
			last = s
		}
	}
	from, replayable := o.originAt(applied)
	writtenBy34 := last.Index > 0 && last.ConfState == nil
	if writtenBy34 {
		if from.index == 0 {
			return fmt.Errorf("the members are unknown because the .snap file of entry %d is missing or damaged in %s: "+
				"put it back, or replace this member", last.Index, o.Checkpoints)
		}
		last = wal.Snapshot{Index: from.index, ConfState: from.conf}
	}
	if replayable && (writtenBy34 || usesV2Store(o.db.ClusterVersion)) {
		if err := o.replayMembers(from); err != nil {
			return err
		}
	}
	o.conf = confAt(applied, last, o.entries, func(id base.MemberID) bool {
		return o.lists(id) && !slices.Contains(o.db.Removed, id)
	})
	return nil
}

// usesV2Store reports whether a member of a cluster with this version may have run etcd 3.5.
func usesV2Store(clusterVersion string) bool {
	v, err := semver.NewVersion(clusterVersion)
	return err != nil || v.LessThan(semver.Version{Major: 3, Minor: 6})
}

// replayMembers rebuilds the membership as etcd 3.5 does at startup, from a snapshot and the
// entries after it, and corrects the database's content with the result.
func (o *original) replayMembers(from origin) error {
	for e, change := range o.entries.between(from.index, o.applied.Index) {
		// We do not know etcd's limit on the number of learners, but etcd stored every learner that it accepted.
		id := base.MemberID(change.GetNodeId())
		if change.GetType() == raftpb.ConfChangeAddLearnerNode && !o.lists(id) && !slices.Contains(o.db.Removed, id) {
			continue
		}
		if err := state.ApplyMembership(from.members, e); err != nil {
			return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
		}
	}
	return transfer.CorrectMembers(&o.db.Content, from.members)
}

// lists reports whether the database lists a member.
func (o *original) lists(id base.MemberID) bool {
	return slices.ContainsFunc(o.db.Members, func(m etcddb.Member) bool { return m.ID == id })
}

// confAt returns raft's configuration at the given applied index, by applying the later changes to the
// snapshot's configuration. It returns nil if the log does not contain the configuration. A change that adds a
// node that is not a member at the applied index is skipped, because etcd rejected the change or removed the
// member later.
func confAt(
	applied base.Index, from wal.Snapshot, entries membershipEntries, isMember func(base.MemberID) bool,
) *raftpb.ConfState {
	conf := &raftpb.ConfState{
		Voters:   slices.Clone(from.ConfState.GetVoters()),
		Learners: slices.Clone(from.ConfState.GetLearners()),
	}
	for _, change := range entries.between(from.Index, applied) {
		id, typ := change.GetNodeId(), change.GetType()
		if change == nil || typ == raftpb.ConfChangeUpdateNode {
			continue
		}
		if typ != raftpb.ConfChangeRemoveNode && !isMember(base.MemberID(id)) {
			continue
		}
		is := func(other uint64) bool { return other == id }
		conf.Voters, conf.Learners = slices.DeleteFunc(conf.Voters, is), slices.DeleteFunc(conf.Learners, is)
		switch typ {
		case raftpb.ConfChangeAddNode:
			conf.Voters = append(conf.Voters, id)
		case raftpb.ConfChangeAddLearnerNode:
			conf.Learners = append(conf.Learners, id)
		}
	}
	if len(conf.Voters) == 0 {
		return nil
	}
	return conf
}
