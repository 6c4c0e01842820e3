package lostquorum

import (
	"errors"
	"path/filepath"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

// TestReadLogAlone checks that a raft log without its checkpoints is a source of data, but not a member that can start.
func TestReadLogAlone(t *testing.T) {
	for _, tt := range []struct {
		name     string
		snapshot base.Index
		data     string
		log      bool
	}{
		{"before the first checkpoint", 0, Whole, true},
		{"own checkpoint lost", 1, Rebuilt, true},
		{"received snapshot lost", 9, Damaged, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			root := filepath.ToSlash(t.TempDir())
			dirs := datadir.Of(root, root+"/wal")
			metadata := wal.AppendFirstRevision(wal.AppendMetadata(nil, 1, 2), 1)
			w, err := wal.Create(wal.Options{FS: vfs.OS{}, Dir: dirs.WAL, SegmentBytes: 64 << 10}, metadata)
			if err != nil {
				t.Fatal(err)
			}
			one := proto.Uint64(1)
			err = w.Append(&raftpb.HardState{Term: one, Commit: one}, []*raftpb.Entry{{Term: one, Index: one}}, true)
			if err == nil && tt.snapshot > 0 {
				err = w.SaveSnapshot(tt.snapshot, 1, &raftpb.ConfState{Voters: []uint64{1}})
			}
			if err := errors.Join(err, w.Close(), vfs.OS{}.MkdirAll(dirs.Member)); err != nil {
				t.Fatal(err)
			}
			s, err := Read(t.Context(), Source{FS: vfs.OS{}, Dirs: dirs, Clock: clock.Real{}})
			if err != nil {
				t.Fatal(err)
			}
			if r := s.Report; r.Data != tt.data || r.Log != tt.log {
				t.Errorf("data is %s, log is whole: %t (%s); want %s and %t", r.Data, r.Log, r.Damage, tt.data, tt.log)
			}
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
