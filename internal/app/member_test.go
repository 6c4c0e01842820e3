package app

import (
	"fmt"
	"testing"

	"keelson/internal/base/vfs/memfs"
)

// TestRestart checks that acknowledged writes survive a graceful shutdown and a crash, and keep their revisions.
// The IDs match those of an etcd member started without flags.
func TestRestart(t *testing.T) {
	fs := memfs.NewMem()
	m := startMember(t, fs)
	if m.ID().String() != "8e9e05c52164694d" {
		t.Fatalf("ID() = %s, want 8e9e05c52164694d", m.ID())
	}
	for i := range 100 {
		if rev := put(t, m, fmt.Sprintf("k%02d", i%10), fmt.Sprint(i)); rev != int64(i+2) {
			t.Fatalf("put %d returned revision %d, want %d", i, rev, i+2)
		}
	}
	must(t, m.Stop())

	m = startMember(t, fs)
	if got := get(t, m, "k07"); len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "97" || got.Header.Revision != 101 {
		t.Fatalf("after a graceful shutdown: got %v, want value 97 at revision 101", got)
	}
	put(t, m, "k07", "after")
	crashed := fs.CrashClone(memfs.CrashLose, 1)
	must(t, m.Stop())

	m = startMember(t, crashed)
	if got := get(t, m, "k07"); len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "after" || got.Header.Revision != 102 {
		t.Fatalf("get(k07) after a power cut = %v, want the value \"after\" and revision 102", got)
	}
	must(t, m.Stop())
}
