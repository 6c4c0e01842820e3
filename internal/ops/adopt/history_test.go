package adopt

import (
	"fmt"
	"hash/crc32"
	"path"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/adopttest"
)

func confEntry(typ raftpb.ConfChangeType, id uint64, url string) *raftpb.Entry {
	context := fmt.Appendf(nil, `{"id":%d,"peerURLs":[%q]}`, id, url)
	data, _ := proto.Marshal(&raftpb.ConfChange{Type: &typ, NodeId: &id, Context: context})
	return &raftpb.Entry{Type: raftpb.EntryConfChange.Enum(), Data: data}
}

func v2Put(key, value string) *raftpb.Entry {
	data := []byte{1 << 3, 1} // the ID
	for i, text := range []string{"PUT", key, value} {
		data = protowire.AppendString(protowire.AppendTag(data, protowire.Number(i+2), protowire.BytesType), text)
	}
	return &raftpb.Entry{Data: data}
}

func addSelf() *raftpb.Entry {
	return confEntry(raftpb.ConfChangeAddNode, adopttest.OwnID, "http://a:1")
}

// etcd35 writes a member that has applied all the entries. The first has term 1, like the entries
// of a bootstrap or a restore, and the others term 2.
func etcd35(t *testing.T, snapshot wal.Snapshot, entries ...*raftpb.Entry) *memfs.Mem {
	t.Helper()
	disk, last := memfs.NewMem(), uint64(len(entries))
	must(t, disk.MkdirAll(inside.Checkpoints))
	adopttest.Etcd{Applied: base.Index(last), Term: 2, ClusterVersion: "3.5.0"}.WriteDB(t, disk, inside.DB())
	w, err := wal.Create(wal.Options{FS: disk, Dir: inside.WAL, SegmentBytes: 64 << 10},
		wal.AppendMetadata(nil, adopttest.OwnID, adopttest.ClusterID))
	must(t, err)
	for i, e := range entries {
		e.Index, e.Term = proto.Uint64(uint64(i+1)), proto.Uint64(min(uint64(i+1), 2))
	}
	must(t, w.Append(&raftpb.HardState{Term: proto.Uint64(2), Commit: &last}, entries, true))
	if snapshot.Index > 0 {
		must(t, w.SaveSnapshot(snapshot.Index, snapshot.Term, &raftpb.ConfState{Voters: []uint64{adopttest.OwnID}}))
		writeSnapFile(t, disk, snapshot)
	}
	must(t, w.Close())
	return disk
}

// writeSnapFile writes a snapshot whose only member is this one, with the name "from-snap".
func writeSnapFile(t *testing.T, disk vfs.FS, s wal.Snapshot) {
	t.Helper()
	data, err := proto.Marshal(&raftpb.Snapshot{
		Metadata: &raftpb.SnapshotMetadata{ConfState: &raftpb.ConfState{Voters: []uint64{adopttest.OwnID}}},
		Data: []byte(`{"Root":{"Children":{"0":{"Children":{"members":{"Children":{"abc":{"Children":{
			"raftAttributes":{"Value":"{\"peerURLs\":[\"http://snap:1\"]}"},
			"attributes":{"Value":"{\"name\":\"from-snap\"}"}}}}}}}}}}`),
	})
	must(t, err)
	file := protowire.AppendVarint([]byte{1 << 3}, uint64(crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli))))
	file = protowire.AppendBytes(protowire.AppendTag(file, 2, protowire.BytesType), data)
	must(t, vfs.WriteFile(disk, path.Join(inside.Checkpoints, fmt.Sprintf("%016x-%016x.snap", s.Term, s.Index)), file))
}

// The database of etcd 3.5 keeps a member as it was added. The raft log has the later changes.
func TestMembersOfEtcd35(t *testing.T) {
	for name, c := range map[string]struct {
		snapshot wal.Snapshot
		want     string
	}{
		"from the first entry": {want: "[{abc [http://new:1] false b [http://b:2]}]"},
		"from a snapshot":      {wal.Snapshot{Index: 2, Term: 2}, "[{abc [http://snap:1] false b [http://b:2]}]"},
	} {
		a := adoptOn(t, etcd35(t, c.snapshot,
			addSelf(),
			confEntry(raftpb.ConfChangeUpdateNode, adopttest.OwnID, "http://new:1"),
			v2Put("/0/members/abc/attributes", `{"name":"b","clientURLs":["http://b:2"]}`),
			confEntry(raftpb.ConfChangeAddLearnerNode, 9, "http://rejected:1"), // not in the database
			confEntry(raftpb.ConfChangeAddNode, 8, "http://gone:1"),
			confEntry(raftpb.ConfChangeRemoveNode, 8, ""),
			confEntry(raftpb.ConfChangeAddNode, 8, "http://gone:1"), // rejected, because it was removed
		))
		section, _ := a.checkpoint.Section("members")
		members := membership.NewStore(0)
		must(t, members.Restore(section))
		if got := fmt.Sprint(members.All()); got != c.want || !members.IsRemoved(8) {
			t.Errorf("%s: members %s, removed %v; want %s, and 8 removed", name, got, members.Removed(), c.want)
		}
	}
}

// A restore with etcd 3.4 leaves the old members in the database, and writes a snapshot record
// without raft's configuration.
func TestRestoredByEtcd34(t *testing.T) {
	disk, record := memfs.NewMem(), wal.Snapshot{Index: 1, Term: 1}
	must(t, disk.MkdirAll(inside.Checkpoints))
	log := wal.Summary{FirstIndex: 1, Snapshots: []wal.Snapshot{{}, record}}
	o := &original{
		Dirs:    inside,
		history: &history{fs: disk, dirs: inside, log: log},
		applied: wal.Position{Index: 1, Term: 1},
		db: &etcddb.File{Content: etcddb.Content{
			ClusterVersion: "3.7.0", Members: []etcddb.Member{{ID: 5}}, Removed: []base.MemberID{adopttest.OwnID},
		}},
	}
	if err := o.resolveMembers(); err == nil || !strings.Contains(err.Error(), ".snap file") {
		t.Errorf("without the .snap file: got %v, want an error that names the file", err)
	}
	writeSnapFile(t, disk, record)
	must(t, o.resolveMembers())
	got := fmt.Sprintf("%x", o.conf.GetVoters())
	if got != "[abc]" || !o.lists(adopttest.OwnID) || len(o.db.Removed) > 0 {
		t.Errorf("voters %s, members %v, removed %v; want abc as voter and member", got, o.db.Members, o.db.Removed)
	}
}

func TestClusterOfEtcd34(t *testing.T) {
	for last, wantRejected := range map[string]bool{"3.4.0": true, "3.5.0": false} {
		disk := etcd35(t, wal.Snapshot{}, addSelf(), v2Put("/0/version", "3.3.0"), v2Put("/0/version", last))
		_, err := Run(t.Context(), options(disk, inside))
		if rejected := err != nil && strings.Contains(err.Error(), "upgrade every member"); rejected != wantRejected {
			t.Errorf("cluster version %s: got error %v, want it rejected: %v", last, err, wantRejected)
		}
	}
}

func TestWarnsAboutV2Keys(t *testing.T) {
	for key, want := range map[string]int{"/1/key": 1, "/0/version": 0} {
		core, logs := observer.New(zap.WarnLevel)
		o := options(etcd35(t, wal.Snapshot{}, addSelf(), v2Put(key, "3.5.0")), inside)
		o.Logger = zap.New(core)
		_, err := Run(t.Context(), o)
		must(t, err)
		if got := logs.FilterMessage(transfer.V2KeysWarning).Len(); got != want {
			t.Errorf("after a put of %s: got %d warnings, want %d", key, got, want)
		}
	}
}

func TestLostDB(t *testing.T) {
	for name, c := range map[string]struct {
		snapshot wal.Snapshot
		wantErr  bool
	}{
		"complete log":      {wal.Snapshot{Index: 2, Term: 2}, false},
		"restored":          {wal.Snapshot{Index: 1, Term: 1}, true},
		"received snapshot": {wal.Snapshot{Index: 9, Term: 2}, true},
	} {
		disk := etcd35(t, c.snapshot, addSelf(), &raftpb.Entry{})
		if lost, err := LostDB(disk, inside); lost || err != nil {
			t.Errorf("%s, with the database: LostDB = %v, %v; want false", name, lost, err)
		}
		must(t, disk.Remove(inside.DB()))
		if lost, err := LostDB(disk, inside); !lost || (err != nil) != c.wantErr {
			t.Errorf("%s: LostDB = %v, %v; want true, and an error: %v", name, lost, err, c.wantErr)
		}
	}
}
