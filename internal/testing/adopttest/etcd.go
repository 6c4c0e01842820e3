package adopttest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"path"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/wal"
)

// Etcd describes the data of an etcd member. The zero value is a member without entries.
type Etcd struct {
	Terms     []uint64 // the terms of entries 1 to n
	Commit    uint64
	Snapshot  wal.Snapshot // recorded at the end of the log if its index is not 0
	Applied   base.Index
	Term      base.Term
	Records   int // number of keys, which are put at revisions 2 and up
	Version   string
	TornBytes int // length of an incomplete write at the end of the log
	AuthOn    bool
	// ClusterVersion defaults to 3.7.0.
	ClusterVersion string
	// Members are the members in the database. If it is nil, this member is the only member, and is a voter.
	Members []etcddb.Member
}

// IDs of the cluster and the member.
const (
	OwnID     = 0xabc
	ClusterID = 0xdef
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WriteDB writes only the database.
func (e Etcd) WriteDB(t testing.TB, disk vfs.FS, name string) {
	t.Helper()
	if e.Version == "" {
		e.Version = "3.7.0"
	}
	if e.Members == nil {
		e.Members = []etcddb.Member{{ID: OwnID, JSON: []byte(`{"id":2748,"peerURLs":["http://a:1"],"name":"a"}`)}}
	}
	root, err := proto.Marshal(&authpb.User{Name: []byte("root"), Roles: []string{"root"}})
	must(t, err)
	auth := []etcddb.AuthEntry{{Bucket: "authUsers", Key: []byte("root"), Value: root}}
	if e.AuthOn {
		auth = append([]etcddb.AuthEntry{{Bucket: "auth", Key: []byte("authEnabled"), Value: []byte{1}}}, auth...)
	}
	plan, err := etcddb.NewPlan(t.Context(), &etcddb.Content{
		Applied: e.Applied, AppliedTerm: e.Term, CompactRev: -1, StorageVersion: e.Version,
		ClusterVersion: cmp.Or(e.ClusterVersion, "3.7.0"),
		Members:        e.Members,
		Removed:        []base.MemberID{7},
		Leases:         []etcddb.Lease{{ID: 5, TTL: 100, Remaining: 40}},
		Alarms:         []etcddb.Alarm{{Member: OwnID, Kind: 1}},
		Auth:           auth,
		Records: func(yield func(base.Revision, bool, []byte) bool) error {
			for i := range e.Records {
				rev := int64(i + 2)
				kv := wire.AppendKeyValue(nil, fmt.Appendf(nil, "key%d", i), rev, rev, 1, []byte("v"), 0)
				if !yield(base.Revision{Main: rev}, false, kv) {
					return nil
				}
			}
			return nil
		},
	})
	must(t, err)
	var b bytes.Buffer
	must(t, plan.Write(t.Context(), &b))
	must(t, vfs.WriteFile(disk, name, b.Bytes()))
}

// Write writes all files of the member.
func (e Etcd) Write(t testing.TB, disk vfs.FS, d datadir.Dirs) {
	t.Helper()
	must(t, disk.MkdirAll(d.Checkpoints))
	e.WriteDB(t, disk, d.DB())
	must(t, disk.MkdirAll(path.Dir(d.WAL)))
	w, err := wal.Create(
		wal.Options{FS: disk, Dir: d.WAL, SegmentBytes: 64 << 10},
		wal.AppendMetadata(nil, OwnID, ClusterID),
	)
	must(t, err)
	for i, term := range e.Terms {
		entry := &raftpb.Entry{Term: proto.Uint64(term), Index: proto.Uint64(uint64(i + 1)), Data: []byte("data")}
		must(
			t,
			w.Append(
				&raftpb.HardState{
					Term:   proto.Uint64(term),
					Vote:   proto.Uint64(OwnID),
					Commit: proto.Uint64(min(e.Commit, uint64(i+1))),
				},
				[]*raftpb.Entry{entry},
				true,
			),
		)
	}
	if e.Snapshot.Index > 0 {
		must(t, w.SaveSnapshot(e.Snapshot.Index, e.Snapshot.Term, &raftpb.ConfState{Voters: []uint64{OwnID}}))
	}
	must(t, w.Close())
	if e.TornBytes > 0 {
		tear(t, disk, d.WAL, e.TornBytes)
	}
}

// tear appends the beginning of a record to the log.
func tear(t testing.TB, disk vfs.FS, dir string, n int) {
	t.Helper()
	sum, err := wal.Verify(disk, dir, nil)
	must(t, err)
	f, err := disk.OpenReadWrite(path.Join(dir, sum.Segments[0].Name))
	must(t, err)
	must(t, f.Truncate(sum.EndOffset+int64(n)))
	record := append([]byte{200, 0, 0, 0, 0, 0, 0, 0, 8, 2, 16, 1}, make([]byte, 1000)...)
	_, err = f.WriteAt(record[:n], sum.EndOffset)
	must(t, errors.Join(err, f.Sync(), f.Close()))
}

// Files returns the content of all files below a directory, by relative path.
func Files(t testing.TB, disk vfs.FS, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	var visit func(below string)
	visit = func(below string) {
		names, err := disk.List(path.Join(dir, below))
		must(t, err)
		for _, name := range names {
			name = path.Join(below, name)
			info, err := disk.Stat(path.Join(dir, name))
			must(t, err)
			if info.IsDir {
				visit(name)
				continue
			}
			b, err := vfs.ReadFile(disk, path.Join(dir, name), 1<<30)
			must(t, err)
			all[name] = string(b)
		}
	}
	visit("")
	return all
}
