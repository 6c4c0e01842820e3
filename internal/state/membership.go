package state

import (
	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base/wire"
	"keelson/internal/state/membership"
)

// EntryClass says which part of the state an entry concerns, for programs that read a raft log
// without applying all of it.
type EntryClass int

const (
	OtherEntry      EntryClass = iota
	MembershipEntry            // changes members, their attributes or the cluster version
	V2WriteEntry               // writes to the v2 key space
)

// Classify returns the class of an entry. An entry that cannot be decoded is an OtherEntry.
func Classify(e *pb.Entry) EntryClass {
	if e.GetType() == pb.EntryConfChange {
		return MembershipEntry
	}
	req, _ := wire.ParseRaftRequest(e.GetData()) // the kind is 0 after an error
	switch req.Kind {
	case wire.KindClusterVersionSet, wire.KindClusterMemberAttrSet:
		return MembershipEntry
	case wire.KindV2:
		var r wire.V2Request
		if r.UnmarshalWire(req.Body) == nil {
			return classifyV2(&r)
		}
	}
	return OtherEntry
}

// ApplyMembership applies a MembershipEntry to the given store. As in Apply, a configuration change that
// is rejected changes nothing and is not an error.
func ApplyMembership(members *membership.Store, e *pb.Entry) error {
	m := &Machine{Members: members}
	if e.GetType() == pb.EntryConfChange {
		return m.applyConf(e.GetData(), func(uint64) bool { return false }, new(Result))
	}
	req, err := wire.ParseRaftRequest(e.GetData())
	if err != nil {
		return invalid(err)
	}
	return RulesOf(req.Kind).run(&apply{Machine: m, kind: req.Kind, body: req.Body, res: new(Result)})
}
