package reencrypt

import (
	"errors"
	"io/fs"
	"maps"
	"path"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
)

// TestLook checks that files are counted by data key, and that files are not counted if they are damaged,
// belong to other programs, or are deleted during the survey.
func TestLook(t *testing.T) {
	disk, dirs := memfs.NewMem(), datadir.Of("data", "")
	keys := new(encryption.Keys)
	keys.Set([]encryption.DataKey{{Number: 7}}, 7, 0, []byte("keyring"))
	files := encryption.FS{FS: disk, Keys: keys}
	write := func(fsys vfs.FS, name, text string) {
		t.Helper()
		if err := vfs.WriteFile(fsys, name, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	for _, dir := range []string{dirs.Checkpoints, dirs.Member + "/revlog", dirs.Member + "/revlog-00000000000000ff"} {
		if err := disk.MkdirAll(dir); err != nil {
			t.Fatal(err)
		}
	}
	write(disk, dirs.Checkpoints+"/0000000000000001.ckpt", "12345")
	write(disk, dirs.Checkpoints+"/0000000000000002.ckpt.broken", "123")
	write(files, dirs.Checkpoints+"/0000000000000003.ckpt", "x")
	write(files, dirs.Checkpoints+"/keys.index", "x")
	write(disk, dirs.Checkpoints+"/0000000000000004.ckpt", "KEELCRYP, and then damage")
	write(disk, dirs.Checkpoints+"/raftlog.mark", "no keys")
	write(files, dirs.Member+"/revlog/received.db", "x")
	write(disk, dirs.Member+"/revlog/0000000000000001.idx", "counted with its segment")
	write(disk, dirs.Member+"/revlog-00000000000000ff/received.db", "deleted meanwhile")
	faulty := memfs.NewFaulty(disk)
	faulty.Inject(memfs.Rule{Op: memfs.OpList, Name: "revlog-*", Err: fs.ErrNotExist})
	info, err := disk.Stat(dirs.Checkpoints + "/keys.index")
	if err != nil {
		t.Fatal(err)
	}
	want := Survey{0: {Files: 2, Bytes: 8}, 7: {Files: 3, Bytes: 3 * info.Size}}
	if got, err := Look(faulty, dirs); err != nil || !maps.Equal(got, want) {
		t.Errorf("%v, error %v, want %v", got, err, want)
	}
}

// TestOriginals checks that plaintext counts wherever a tool has left it, even next to a keyring, and that
// encrypted leftovers and the files in use do not count.
func TestOriginals(t *testing.T) {
	disk, dirs := memfs.NewMem(), datadir.Of("data", "logs/wal")
	keys := new(encryption.Keys)
	keys.Set([]encryption.DataKey{{Number: 1}}, 1, 0, nil)
	write := func(fsys vfs.FS, names ...string) {
		t.Helper()
		for _, name := range names {
			if err := errors.Join(disk.MkdirAll(path.Dir(name)), vfs.WriteFile(fsys, name, []byte("x"))); err != nil {
				t.Fatal(err)
			}
		}
	}
	const segment = "/0000000000000000-0000000000000000.wal"
	leftovers := []string{
		"data/member.before-1/snap/1.ckpt",
		"data/member.before-2/snap/etcd/db",
		"data/member.damaged-1/snap/1.ckpt.broken",
		"data/member.restoring/snap/keys.index",
		"data/member/member.damaged-2/wal" + segment,
		"data/member/snap/etcd/db",
		"logs/wal.before-1" + segment,
		"logs/wal/etcd" + segment,
	}
	write(disk, leftovers...)
	write(disk, "data/member.damaged-1/keyring", "data/member/snap/1.ckpt", "logs/wal"+segment, "logs/other"+segment)
	write(encryption.FS{FS: disk, Keys: keys}, "data/member.before-3/snap/1.ckpt")
	got := Originals(disk, dirs)
	if want := len(leftovers); got.Files != int64(want) || len(got.Dirs) != want {
		t.Errorf("Originals() = %+v, want one file in each of %d directories", got, want)
	}
}
