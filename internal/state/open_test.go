package state

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// TestOpenFollowsConfState checks that a member listed as a learner becomes a voter if raft's
// configuration says so.
func TestOpenFollowsConfState(t *testing.T) {
	fs := memfs.NewMem()
	must(t, fs.MkdirAll("r"))
	opts := revlog.Options{FS: fs, Dir: "r", Inline: true, SegmentBytes: 64 << 10, TailBytes: 4 << 10}
	kv := mvcc.Config{Logger: zap.NewNop()}
	m := NewMachine(2, 1)
	log, err := m.Open(nil, opts, kv)
	must(t, err)
	m.Members.Apply(raftpb.ConfChangeAddNode, membership.Change{Member: membership.Member{ID: 1}})
	m.Members.Apply(raftpb.ConfChangeAddLearnerNode, membership.Change{Member: membership.Member{ID: 2, IsLearner: true}})
	manifest, pos := log.Capture(), mvcc.EmptyPosition()
	must(t, log.SyncTo(manifest))
	ck := &checkpoint.Checkpoint{
		Revision:         pos.Revision,
		CompactRev:       pos.CompactRev,
		ScheduledCompact: pos.Scheduled,
		Log:              manifest.AppendTo(nil),
	}
	ck.Sections, err = m.Sections(nil)
	must(t, err)
	ck.ConfState, err = proto.Marshal(&raftpb.ConfState{Voters: []uint64{1, 2}})
	must(t, err)
	m.KV.Close()
	must(t, log.Close())

	m = NewMachine(2, 1)
	log, err = m.Open(ck, opts, kv)
	must(t, err)
	if len(m.Members.Voters()) != 2 {
		t.Errorf("members %+v, want two voters", m.Members.All())
	}
	m.KV.Close()
	must(t, log.Close())
}
