package adopt

import (
	"errors"
	"io"
	"maps"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/adopttest"
)

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Fatalf("got error %v, want %q", err, want)
	}
}

// awaitedLock is a database lock that calls a function to find out whether an etcd is waiting for it.
type awaitedLock func() bool

func (l awaitedLock) Awaited() bool { return l() }
func (awaitedLock) Close() error    { return nil }

// TestWaitingEtcd checks that the copy is fenced, and that Run gives way to an etcd that has opened the
// database early or at the last moment.
func TestWaitingEtcd(t *testing.T) {
	for _, late := range []bool{false, true} {
		disk := etcd(t, good, inside)
		before := adopttest.Files(t, disk, "")
		o := options(disk, inside)
		o.LockDB = func(string, time.Duration) (io.Closer, error) {
			return awaitedLock(func() bool { return !late || !inside.HasDB(disk) }), nil
		}
		o.Step = func(what string, _ int64) (func(int), func()) {
			if !inside.Fenced(disk) {
				t.Errorf("no fence while the %s is copied", what)
			}
			return func(int) {}, func() {}
		}
		_, err := Run(t.Context(), o)
		wantError(t, err, "another process has opened")
		if !maps.Equal(before, adopttest.Files(t, disk, "")) {
			t.Errorf("late=%v: the disk does not have exactly etcd's files", late)
		}
	}
}

// TestUndoKeepsUsedLog lets an etcd run on the moved database and Keelson's raft log while a plan exists.
func TestUndoKeepsUsedLog(t *testing.T) {
	disk := etcd(t, good, inside)
	var last *memfs.Mem
	for _, c := range interruptions(disk, inside, "Run", func() { adoptOn(t, disk) }) {
		if cutOff(c.disk, inside) {
			last = c.disk
		}
	}
	adopttest.Etcd{Applied: 2, Term: 1, Records: 9}.WriteDB(t, last, inside.Subdir(originalDir).DB())
	w, _, err := wal.Open(wal.Options{FS: last, Dir: inside.WAL, SegmentBytes: 64 << 10}, wal.Position{Index: 2, Term: 1})
	must(t, err)
	vote := &raftpb.HardState{Term: proto.Uint64(9), Commit: proto.Uint64(2)}
	must(t, errors.Join(w.Append(vote, nil, true), w.Close()))
	wantError(t, Undo(options(last, inside)), "has run since it was adopted")
}

// TestInterruptedElsewhere checks that a target is empty, complete or marked, and that Run can be repeated.
func TestInterruptedElsewhere(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	target := datadir.Of("new", "")
	run := func(disk vfs.FS) {
		o := options(disk, outside)
		o.To = target.Data
		_, err := Run(t.Context(), o)
		must(t, err)
	}
	disk := etcd(t, good, outside)
	for _, c := range interruptions(disk, target, "Run", func() { run(disk) }) {
		if target.CheckFinished(c.disk) != nil || !exists(c.disk, target.Member) {
			run(c.disk)
		}
		must(t, target.CheckFinished(c.disk))
		if got := look(t, c.disk, target).records; got != good.Records {
			t.Fatalf("%s: got %d records, want %d", c.at, got, good.Records)
		}
		must(t, target.CheckWALDir(c.disk))
		wantError(t, datadir.Of(target.Data, outside.WAL).CheckWALDir(c.disk), "start without --wal-dir")
	}
}

func TestForeignProxyFile(t *testing.T) {
	disk := etcd(t, good, inside)
	must(t, vfs.WriteFile(disk, inside.FenceFile(), []byte("mine")))
	before := adopttest.Files(t, disk, "")
	_, err := Run(t.Context(), options(disk, inside))
	wantError(t, err, "is in the way")
	if !maps.Equal(before, adopttest.Files(t, disk, "")) {
		t.Error("Run has changed files")
	}
}
