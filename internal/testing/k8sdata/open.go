package k8sdata

import (
	"bytes"
	"compress/gzip"
	_ "embed"
	"io"
	"testing"
)

var (
	//go:embed testdata/snapshot.db.gz
	snapshot []byte
	//go:embed testdata/raft.tar.gz
	raftFiles []byte
)

// Snapshot returns the 53 MB file that "etcdctl snapshot save" wrote: etcd's database followed by its
// SHA-256 hash.
func Snapshot(t testing.TB) io.Reader {
	t.Helper()
	return decompress(t, snapshot)
}

// RaftFiles returns a tar archive of the member's data directory after a graceful shutdown. It leaves
// out member/snap/db, because Snapshot has the same data, and the beginning of the WAL.
func RaftFiles(t testing.TB) io.Reader {
	t.Helper()
	return decompress(t, raftFiles)
}

func decompress(t testing.TB, compressed []byte) io.Reader {
	t.Helper()
	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		t.Fatalf("decompressing the Kubernetes fixture: %v", err)
	}
	return r
}
