package transfer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"path/filepath"
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/etcddb"
	"keelson/internal/testing/k8sdata"
)

// Properties of the data, as reported by etcd.
const (
	k8sRevision  = 31662
	k8sCompacted = 31618
	k8sHashKV    = 2442921583
	k8sKeys      = 5907
	k8sTerm      = 2
	k8sMember    = 12328053997652247864
)

// messageOf returns the message that etcd would send with a database.
func messageOf(c *etcddb.Content) *pb.Message {
	return &pb.Message{Snapshot: &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		Index: proto.Uint64(uint64(c.Applied)), Term: proto.Uint64(uint64(c.AppliedTerm)),
		ConfState: &pb.ConfState{Voters: []uint64{k8sMember}},
	}}}
}

// TestKubernetes imports a real etcd database and checks that the revisions, hash, leases and members
// match what etcd reports, and that exporting it yields the same content.
func TestKubernetes(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	snapshot, err := io.ReadAll(k8sdata.Snapshot(t))
	must(t, err)
	database := snapshot[:len(snapshot)-sha256.Size] // a data directory has the file without the trailing hash
	for what, b := range map[string][]byte{"snapshot": snapshot, "data directory": database} {
		t.Run(what, func(t *testing.T) {
			disk := vfs.OS{}
			dir := filepath.ToSlash(t.TempDir())
			must(t, vfs.WriteFile(disk, dir+"/source.db", b))
			source, err := etcddb.Read(disk, dir+"/source.db")
			must(t, err)
			defer source.Close()
			m := messageOf(&source.Content)
			in, err := Receive(t.Context(), Options{FS: disk, StateDir: dir}, m, FormatDB, bytes.NewReader(b))
			must(t, err)
			store, err := in.Open(storeConfig())
			must(t, err)
			for store.CompactionPending() {
				_, err := store.CompactStep(1000)
				must(t, err)
			}
			if in.Checkpoint.AppliedTerm != k8sTerm || in.Checkpoint.Revision != k8sRevision ||
				in.Checkpoint.CompactRev != k8sCompacted {
				t.Errorf(
					"the checkpoint has term %d, revision %d and compaction revision %d, want those of the fixture",
					in.Checkpoint.AppliedTerm,
					in.Checkpoint.Revision,
					in.Checkpoint.CompactRev,
				)
			}
			want := mvcc.KVHash{Hash: k8sHashKV, CompactRev: k8sCompacted, Revision: k8sRevision}
			if h, _, err := store.HashKV(t.Context(), 0); err != nil || h != want {
				t.Errorf("hash %+v %v, want %+v", h, err, want)
			}
			v := store.View()
			if v.Keys() != k8sKeys {
				t.Errorf("%d keys, want %d", v.Keys(), k8sKeys)
			}
			small, err := readSections(in.Checkpoint)
			must(t, err)
			if small.leases.Len() != len(source.Leases) {
				t.Errorf("got %d leases, want %d", small.leases.Len(), len(source.Leases))
			}
			for _, l := range source.Leases {
				if got, ok := small.leases.Lookup(l.ID); !ok || got.TTL != l.TTL || got.Remaining != l.Remaining {
					t.Errorf("imported lease = %+v, want %+v", got, l)
				}
			}
			if _, ok := small.members.Get(k8sMember); !ok || small.members.Version() != "3.7.0" {
				t.Errorf("got members %+v, version %s; want the original member and 3.7.0",
					small.members.All(), small.members.Version())
			}

			var out bytes.Buffer
			s := &State{Checkpoint: *in.Checkpoint, Records: v.Records}
			must(t, WriteDB(context.Background(), &out, DBOptions{StorageVersion: source.StorageVersion}, s, nil))
			must(t, vfs.WriteFile(disk, dir+"/again.db", out.Bytes()))
			again, err := etcddb.Read(disk, dir+"/again.db")
			must(t, err)
			defer again.Close()
			sameDB(t, &again.Content, &source.Content)
			v.Release()
			must(t, in.Discard())
		})
	}
}

// sameDB compares two databases. If the compaction of the source is unfinished, only the
// records that it retains are compared.
func sameDB(t *testing.T, got, want *etcddb.Content) {
	t.Helper()
	list := func(c *etcddb.Content) map[base.Revision]string {
		all := map[base.Revision]string{}
		must(t, c.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
			if tombstone {
				payload = append([]byte("deleted "), payload...)
			}
			all[rev] = string(payload)
			return true
		}))
		return all
	}
	if g, w := list(got), list(want); !reflect.DeepEqual(g, w) {
		t.Errorf("the records differ from the source: got %d, want %d", len(g), len(w))
	}
	g, w := *got, *want
	g.Records, w.Records = nil, nil
	w.ConfState, g.ConfState = nil, nil
	w.ScheduledRev, g.ScheduledRev = 0, 0
	if !reflect.DeepEqual(&g, &w) {
		t.Errorf("got %+v\nwant %+v", g, w)
	}
}
