package wal

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/testing/k8sdata"
)

// The member and cluster IDs of a data directory that a real kube-apiserver used.
const (
	k8sMember  = base.MemberID(12328053997652247864)
	k8sCluster = base.ClusterID(2415596799041264236)
)

// k8sFirstIndex is the index of the first entry that package k8sdata keeps of that member's log.
const k8sFirstIndex = 29004

// TestCreateWritesWhatEtcdWrites checks that a new log is identical, byte for byte, to a log that etcd creates.
func TestCreateWritesWhatEtcdWrites(t *testing.T) {
	disk := newDisk(t)
	w := mustCreate(t, testOptions(disk))
	must(t, w.Close())
	want := hexFixture(t, "etcd-default-head.hex")
	got := readFile(t, disk, path.Join(testDir, segmentName(0, 0)))
	if !bytes.Equal(got[:len(want)], want) || !allZero(got[len(want):]) {
		t.Fatalf("the segment starts with\n%x\nwant what etcd writes, followed by zeros:\n%x", got[:len(want)], want)
	}
	var md etcdserverpb.Metadata
	must(t, proto.Unmarshal(w.metadata, &md))
	if md.GetNodeID() != 0x8e9e05c52164694d || md.GetClusterID() != 0xcdf818194e3a8c32 {
		t.Fatalf("metadata = %v, want member 8e9e05c52164694d and cluster cdf818194e3a8c32", &md)
	}
}

// TestHeadWrittenByEtcd replays the first half kilobyte of a log written by etcd: a configuration
// change, hard states, an empty entry and commands. It then appends the same records to a new
// log and checks that the bytes match.
func TestHeadWrittenByEtcd(t *testing.T) {
	head := hexFixture(t, "etcd-head.hex")
	disk := newDisk(t)
	must(t, disk.MkdirAll(testDir))
	name := path.Join(testDir, segmentName(0, 0))
	writeFile(t, disk, name, append(head, make([]byte, 4096-len(head))...))
	opts := testOptions(disk)

	w, r := mustOpen(t, opts, Position{})
	member, cluster, err := ParseMetadata(r.Metadata)
	if err != nil || member != k8sMember || cluster != k8sCluster {
		t.Fatalf("ParseMetadata = %v, %v, %v; want the fixture's member and cluster IDs", member, cluster, err)
	}
	wantState(t, r.HardState, state(2, uint64(k8sMember), 4))
	if len(r.Entries) != 4 || r.Entries[0].GetType() != raftpb.EntryConfChange || len(r.Entries[1].Data) != 0 {
		t.Fatalf("entries = %v, want 4, starting with a configuration change and an empty entry", r.Entries)
	}
	must(t, w.Append(nil, entriesOf(5, 5, 2, 10), true))
	_, again := mustReopen(t, &w, opts, Position{})
	wantEntries(t, again.Entries, append(r.Entries, entry(5, 2, 10)))

	ours := newDisk(t)
	opts.FS = ours
	w, err = Create(opts, r.Metadata)
	must(t, err)
	must(t, w.Append(state(1, 0, 1), r.Entries[:1], true))
	must(t, w.Append(state(2, uint64(k8sMember), 1), nil, true))
	must(t, w.Append(state(2, uint64(k8sMember), 3), r.Entries[1:3], true))
	must(t, w.Append(state(2, uint64(k8sMember), 4), r.Entries[3:], true))
	must(t, w.Close())
	if got := readFile(t, ours, name)[:len(head)]; !bytes.Equal(got, head) {
		t.Fatalf("we write\n%x\netcd writes\n%x", got, head)
	}
}

// TestLogOfKubernetes replays the end of the log that etcd 3.7.1 wrote for a real
// kube-apiserver, and encodes every record again.
func TestLogOfKubernetes(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	dir := filepath.ToSlash(t.TempDir())
	extractWAL(t, dir)
	var encoded chain
	sum, err := Verify(vfs.OS{}, dir, func(r Record) error {
		encoded = reencode(t, encoded, r)
		return nil
	})
	must(t, err)
	member, cluster, err := ParseMetadata(sum.Metadata)
	if err != nil || member != k8sMember || cluster != k8sCluster {
		t.Fatalf("ParseMetadata = %v, %v, %v; want the fixture's member and cluster IDs", member, cluster, err)
	}
	if sum.FirstIndex != k8sFirstIndex || sum.LastTerm != 2 || sum.Torn != "" || len(sum.Valid()) != len(sum.Snapshots) {
		t.Fatalf("Verify = %+v, want first index %d, last term 2, no torn tail and only valid snapshots", sum, k8sFirstIndex)
	}

	opts := Options{FS: vfs.OS{}, Dir: dir}
	first := sum.Snapshots[0]
	w, r := mustOpen(t, opts, Position{Index: first.Index, Term: first.Term})
	for i, e := range r.Entries {
		if want := uint64(first.Index) + uint64(i+1); e.GetIndex() != want {
			t.Fatalf("entry %d has index %d, want %d", i, e.GetIndex(), want)
		}
	}
	last := r.Entries[len(r.Entries)-1]
	n := base.Index(last.GetIndex())
	if n != sum.LastIndex || w.LastIndex() != n || last.GetTerm() != 2 || r.HardState.GetTerm() != 2 {
		t.Fatalf("replay ended at index %d with %+v, want index %d and term 2", n, r.HardState, sum.LastIndex)
	}
	back, err := w.ReadEntries(first.Index+1, n+1, 1<<40)
	must(t, err)
	wantEntries(t, back, r.Entries)

	snap := sum.Snapshots[len(sum.Snapshots)-1]
	must(t, w.Append(state(3, 0, uint64(n)), entriesOf(n+1, n+2, 3, 100), true))
	_, tail := mustReopen(t, &w, opts, Position{Index: snap.Index, Term: snap.Term})
	wantEntries(t, tail.Entries, append(r.Entries[snap.Index-first.Index:], entriesOf(n+1, n+2, 3, 100)...))
}

// reencode checks that our encoders give the bytes that etcd wrote.
func reencode(t *testing.T, sum chain, r Record) chain {
	t.Helper()
	if r.Kind == KindCRC {
		return chain(r.CRC)
	}
	data := r.Data
	switch r.Kind {
	case KindEntry:
		data = append(wire.AppendRaftEntryHead(nil, r.Entry), r.Entry.Data...)
	case KindState:
		data = hardState{r.State.GetTerm(), r.State.GetVote(), r.State.GetCommit()}.append(nil)
	case KindSnapshot:
		var err error
		data, err = r.Snapshot.append(nil)
		must(t, err)
	}
	sum = sum.add(data)
	if !bytes.Equal(data, r.Data) || uint32(sum) != r.CRC ||
		int64(len(appendRecord(nil, r.Kind, sum, data, nil))) != r.Bytes {
		t.Fatalf("%v record at %d: we encode %x, etcd %x", r.Kind, r.Offset, data, r.Data)
	}
	return sum
}

func extractWAL(t *testing.T, dir string) {
	t.Helper()
	found := false
	for tr := tar.NewReader(k8sdata.RaftFiles(t)); ; {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)
		if filepath.Ext(h.Name) != ".wal" {
			continue
		}
		out, err := os.Create(filepath.Join(dir, filepath.Base(h.Name)))
		must(t, err)
		_, err = io.Copy(out, tr)
		must(t, errors.Join(err, out.Close()))
		found = true
	}
	if !found {
		t.Fatal("the archive has no WAL segment")
	}
}
