package repair

import (
	"fmt"
	"io/fs"
	"path"
	"testing"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/scrub"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

const firstSegment = "0000000000000000-0000000000000000.wal"

// oldFiles are the files of a member before its repair. Each contains its own name. The old checkpoint has
// the same name as the new checkpoint, and the earlier repairs have the same timestamp as this repair.
var oldFiles = []string{
	"/data/member/keyring",
	"/data/member/revlog/1.seg",
	"/data/member/snap/" + checkpoint.FileName(9),
	"/data/member/wal/" + firstSegment,
	"/data/" + datadir.ReplacedPrefix + "20010909T014640Z/revlog/1.seg",
	"/data/" + datadir.ReplacedPrefix + "20010909T014640Z/keyring",
	"/data/member/" + datadir.ReplacedPrefix + "20010909T014640Z-2/snap/" + checkpoint.FileName(9),
	"/data/member/" + datadir.ReplacedPrefix + "20010909T014640Z/snap/" + checkpoint.FileName(9),
}

// beforeInstall returns the disk of a member that has received the leader's snapshot.
func beforeInstall(t *testing.T, kind string, mounts ...string) *memfs.Mem {
	disk := memfs.NewMem()
	m := newManager(t, disk)
	for _, name := range oldFiles {
		must(t, disk.MkdirAll(path.Dir(name)))
		must(t, vfs.WriteFile(disk, name, []byte(name)))
	}
	must(t, disk.MkdirAll("/data/member/revlog-9"))
	_, err := checkpoint.Write(disk, "/data/member/revlog-9", &checkpoint.Checkpoint{Applied: 9, AppliedTerm: 2})
	must(t, err)
	damage := scrub.Damage{Time: time.Unix(1e9, 0)}
	must(t, m.save(&job{request: request{Kind: kind}, Damage: damage, Received: "revlog-9"}))
	for _, dir := range mounts {
		must(t, disk.Mount(dir))
	}
	return disk.CrashClone(memfs.CrashKeep, 0)
}

func install(t *testing.T, disk vfs.FS) error {
	m := newManager(t, memfs.NewMem())
	m.cfg.FS, m.cfg.WAL.FS = disk, disk
	return m.Open(t.Context(), func() error { return nil })
}

// wantInstalled checks that the new files are in place, and that exactly the old ones are kept.
func wantInstalled(t *testing.T, disk vfs.FS, what string) {
	t.Helper()
	dirs := datadir.Of("/data", "")
	if _, err := checkpoint.Read(disk, path.Join(dirs.Checkpoints, checkpoint.FileName(9))); err != nil {
		t.Errorf("%s: reading the new checkpoint: %v", what, err)
	}
	if !wal.Exist(disk, dirs.WAL) {
		t.Errorf("%s: the member has no raft log", what)
	}
	kept := map[string]bool{}
	var read func(name string)
	read = func(name string) {
		if content, err := vfs.ReadFile(disk, name, 1<<20); err == nil {
			kept[string(content)] = true
			return
		}
		names, err := disk.List(name)
		must(t, err)
		for _, below := range names {
			read(path.Join(name, below))
		}
	}
	for _, dir := range dirs.Replaced(disk) {
		read(dir)
	}
	for _, name := range oldFiles {
		if !kept[name] {
			t.Errorf("%s: %s is not kept", what, name)
		}
	}
	if len(kept) > len(oldFiles) {
		t.Errorf("%s: %d different files are kept, want only the %d old ones", what, len(kept), len(oldFiles))
	}
}

var allKinds = []string{scrub.State, scrub.Divergence, scrub.Identity}

// TestOldFilesSurviveCrashes cuts the power before each change to the disk, and once after the last.
func TestOldFilesSurviveCrashes(t *testing.T) {
	for _, kind := range allKinds {
		for _, mounts := range [][]string{nil, {"/data/member"}, {"/data/member/wal", "/data/member/snap"}} {
			for n, interrupted := 0, true; interrupted; n++ {
				disk := beforeInstall(t, kind, mounts...)
				cutAt := disk.Ops() + n
				disk.OnOp(func(op int, _ memfs.Op, _ string) {
					if op >= cutAt {
						disk.PowerOff()
					}
				})
				interrupted = install(t, disk) != nil
				for _, mode := range []memfs.CrashMode{memfs.CrashLose, memfs.CrashKeep, memfs.CrashRandom} {
					after := disk.CrashClone(mode, uint64(n))
					what := fmt.Sprintf("%s, mounts %v, crash mode %v before change %d", kind, mounts, mode, n)
					if err := install(t, after); err != nil {
						t.Fatalf("%s: the next startup failed: %v", what, err)
					}
					wantInstalled(t, after, what)
				}
			}
		}
	}
}

// TestOldFilesSurviveErrors checks that a repair stops if it cannot keep the old files, and
// continues once it can.
func TestOldFilesSurviveErrors(t *testing.T) {
	for _, kind := range allKinds {
		for _, op := range []memfs.Op{memfs.OpRename, memfs.OpMkdir, memfs.OpWrite} {
			for _, cause := range []error{vfs.ErrNoSpace, fs.ErrPermission} {
				what := fmt.Sprintf("%s, %v fails with %v", kind, op, cause)
				disk := beforeInstall(t, kind)
				faulty := memfs.NewFaulty(disk)
				faulty.Inject(memfs.Rule{Op: op, Err: cause})
				if install(t, faulty) == nil {
					t.Errorf("%s: the startup succeeded, want an error", what)
				}
				must(t, install(t, disk))
				wantInstalled(t, disk, what)
			}
		}
	}
}
