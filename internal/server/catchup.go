package server

import (
	"context"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/server/catchup"
	"keelson/internal/server/hashcheck"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/checkpoint"
)

// SendSnapshot implements replica.Snapshots, as do SnapshotIgnored and Install.
func (a *Applier) SendSnapshot(m *pb.Message) { a.s.CatchUp.Send(m) }

// SnapshotIgnored deletes the data of a received snapshot that raft has ignored.
func (a *Applier) SnapshotIgnored(snapshot *pb.Snapshot) { a.s.CatchUp.Ignore(snapshot) }

// catchupMember adapts Server to catchup.Member.
type catchupMember struct{ s *Server }

func (m catchupMember) Applied() base.Index { return m.s.Applied() }

func (m catchupMember) StorageVersion() string { return m.s.Versions.Storage() }

func (m catchupMember) CheckVersion(cluster string) error {
	if !m.s.Versions.Understands(cluster) {
		return fmt.Errorf("the cluster has version %s, this member's is %s", cluster, m.s.cfg.Version)
	}
	return nil
}

func (m catchupMember) Capture(ctx context.Context) (*transfer.State, func(), error) {
	ck, v, err := m.s.Applier.Capture(ctx)
	if err != nil {
		return nil, nil, err
	}
	return &transfer.State{Checkpoint: ck, Records: v.Records}, v.Release, nil
}

// Capture returns the state as of the last applied entry, without the checkpoint's Log. The caller
// releases the view, whose files stay on disk until then.
func (a *Applier) Capture(ctx context.Context) (checkpoint.Checkpoint, *mvcc.View, error) {
	s := a.s
	var ck checkpoint.Checkpoint
	var v *mvcc.View
	var failed error
	err := s.OnApply(ctx, func() {
		conf := s.cfg.Machine.Members.ConfState()
		conf.AutoLeave = proto.Bool(false) // as etcd writes it
		ck, failed = a.Describe(s.kv.Capture(), conf)
		if failed == nil {
			v = s.kv.View()
		}
	})
	if err != nil {
		return checkpoint.Checkpoint{}, nil, err
	}
	return ck, v, failed
}

// Describe returns a checkpoint of the applied state, with its Log field unset. It runs on the apply goroutine.
func (a *Applier) Describe(pos mvcc.Position, conf *pb.ConfState) (ck checkpoint.Checkpoint, err error) {
	s := a.s
	ck = checkpoint.Checkpoint{
		Applied: s.Applied(), AppliedTerm: a.appliedTerm,
		Revision: pos.Revision, CompactRev: pos.CompactRev, ScheduledCompact: pos.Scheduled,
	}
	generation, err := s.cfg.Machine.Generation.Section()
	if err != nil {
		return ck, err
	}
	if ck.ConfState, err = proto.Marshal(conf); err == nil {
		ck.Sections, err = s.cfg.Machine.Sections(pos.HashCache)
		ck.Sections = append(ck.Sections, generation)
		ck.Sections = append(ck.Sections, s.Operations.TimesSection())
		if digest := a.digests.AppendTo(nil, s.kv.Digest()); digest != nil {
			ck.Sections = append(ck.Sections, checkpoint.Section{Name: hashcheck.SectionDigest, Data: digest})
		}
	}
	return ck, err
}

var _ catchup.Member = catchupMember{}

// purgeRaftLog deletes the released files of the raft log, which only --max-wals keeps.
func (s *Server) purgeRaftLog() {
	if err := s.cfg.WAL.PurgeReleased(); err != nil {
		s.log.Warn("failed to delete released files of the raft log", zap.Error(err))
	}
}
