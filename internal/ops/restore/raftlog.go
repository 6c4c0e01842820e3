package restore

import (
	"errors"
	"path"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/wal"
)

// restoredTerm is the term of the first entries of a restored cluster.
const restoredTerm = 1

// createRaftLog writes the initial raft log of a restored member. As in etcd, entries 1 to N add the members,
// and they are already committed and applied. The only difference is an extra field in the metadata. A mark
// next to the checkpoint keeps the member from starting with a different log, such as an old one in --wal-dir.
func (t Target) createRaftLog(keys *encryption.Keys) error {
	plan := t.Plan
	contexts, err := plan.FirstContexts()
	if err != nil {
		return err
	}
	n := uint64(len(plan.Members))
	entries := make([]*raftpb.Entry, n)
	conf := &raftpb.ConfState{}
	for i, m := range plan.Members {
		change := &raftpb.ConfChange{
			Type:    raftpb.ConfChangeAddNode.Enum(),
			NodeId:  proto.Uint64(uint64(m.ID)),
			Context: contexts[i],
		}
		data, err := proto.Marshal(change)
		if err != nil {
			return err
		}
		entries[i] = &raftpb.Entry{
			Type:  raftpb.EntryConfChange.Enum(),
			Term:  proto.Uint64(restoredTerm),
			Index: proto.Uint64(uint64(i + 1)),
			Data:  data,
		}
		conf.Voters = append(conf.Voters, uint64(m.ID))
	}
	metadata := wal.AppendFirstRevision(wal.AppendMetadata(nil, plan.MemberID, plan.ClusterID), plan.FirstRevision)
	if metadata, err = wal.AppendOrigin(metadata, plan.Origin); err != nil {
		return err
	}
	w, err := wal.Create(wal.Options{FS: t.FS, Keys: keys, Dir: t.Dirs.WAL, Clock: t.Clock}, metadata)
	if err != nil {
		return err
	}
	vote := uint64(plan.Members[0].ID)
	err = w.Append(&raftpb.HardState{Term: proto.Uint64(restoredTerm), Vote: &vote, Commit: &n}, entries, true)
	if err == nil {
		m, _ := w.Mark(base.Index(n)) // appended above
		err = wal.WriteMark(t.FS, path.Join(t.Dirs.Checkpoints, wal.MarkName), m, true)
	}
	if err == nil {
		err = w.SaveSnapshot(base.Index(n), restoredTerm, conf)
	}
	return errors.Join(err, w.Close())
}
