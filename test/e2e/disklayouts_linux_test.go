package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/testing/adopttest"
)

// diskLayout is a layout of etcd's data directory on several disks. In its commands and flags, $T
// is the directory of the test. The data is in $T/data, and $T/disk is a second disk.
type diskLayout struct {
	name    string
	prepare string // command that runs once, after etcd was stopped
	mount   string // command that runs before each startup, in a new mount namespace, as at boot
	args    []string
	raftLog string // final directory of the raft log, below $T
	once    bool   // the mounted files are lost at the end of the process
	fresh   bool   // a new member, without data of etcd
}

var diskLayouts = []diskLayout{
	{
		name:    "data directory mounted",
		prepare: "mv data/member disk/",
		mount:   "mount --bind disk data",
		raftLog: "disk/member/wal",
	},
	{
		name:    "member mounted",
		prepare: "mv data/member/* disk/",
		mount:   "mount --bind disk data/member",
		raftLog: "disk/wal",
	},
	{
		name:    "raft log mounted",
		prepare: "mv data/member/wal/* disk/",
		mount:   "mount --bind disk data/member/wal",
		raftLog: "disk",
	},
	{
		name:    "snap mounted",
		prepare: "mv data/member/snap/* disk/",
		mount:   "mount --bind disk data/member/snap",
		raftLog: "data/member/wal",
	},
	{
		name:    "--wal-dir mounted",
		prepare: "mkdir fast; mv data/member/wal/* disk/; rmdir data/member/wal",
		mount:   "mount --bind disk fast",
		args:    []string{"--wal-dir=$T/fast"},
		raftLog: "disk",
	},
	{name: "member a link", prepare: "mv data/member disk/; ln -s ../disk/member data/member", raftLog: "disk/member/wal"},
	{
		name:    "raft log a link",
		prepare: "mv data/member/wal disk/; ln -s ../../disk/wal data/member/wal",
		raftLog: "disk/wal",
	},
	{
		name:    "--wal-dir a link",
		prepare: "mv data/member/wal disk/; ln -s disk/wal fast",
		args:    []string{"--wal-dir=$T/fast"},
		raftLog: "disk/wal",
	},
	{
		name:    "lower layer of overlayfs",
		prepare: "mv data lower; mkdir data upper",
		once:    true,
		mount:   "mount -t tmpfs none upper; mkdir upper/u upper/w; mount -t overlay -o lowerdir=lower,upperdir=upper/u,workdir=upper/w none data",
	},
	{
		name:    "new member, raft log mounted",
		fresh:   true,
		prepare: "mkdir -p data/member/wal",
		mount:   "mount --bind disk data/member/wal",
		raftLog: "disk",
	},
	{name: "new member, --wal-dir mounted", fresh: true, prepare: "mkdir fast", mount: "mount --bind disk fast",
		args: []string{"--wal-dir=$T/fast"}, raftLog: "disk"},
}

// TestDiskLayouts checks that for each layout, the server adopts etcd's data with unchanged flags. The raft
// log must stay on its disk, and all acknowledged keys must survive a reboot. New members must be able to
// start with the same layouts.
func TestDiskLayouts(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	namespace := []string{"unshare", "--user", "--map-root-user", "--mount"}
	err := exec.Command(namespace[0], append(namespace[1:], "true")...).Run()
	for _, l := range diskLayouts {
		t.Run(l.name, func(t *testing.T) {
			if l.mount != "" && err != nil {
				t.Skipf("this machine cannot create mount namespaces: %v", err)
			}
			dir := t.TempDir()
			e := adopttest.Etcd{Terms: []uint64{1, 1}, Commit: 2, Applied: 2, Term: 1, Records: 3}
			keys := []string{"after"}
			if !l.fresh {
				e.Write(t, vfs.OS{}, datadir.Of(filepath.ToSlash(dir)+"/data", ""))
				keys = append(keys, "key0", "key2")
			}
			shell := func(script string) []string {
				return []string{"sh", "-ec", "cd '" + dir + "'\n" + script + "\nexec \"$@\"", "sh"}
			}
			prepare := shell("mkdir -p disk/lost+found; " + l.prepare)
			if out, err := exec.Command(prepare[0], append(prepare[1:], "true")...).CombinedOutput(); err != nil {
				t.Fatalf("%q failed: %v\n%s", prepare, err, out)
			}
			m := newMember(t, filepath.Join(dir, "data"))
			for _, a := range l.args {
				m.args = append(m.args, strings.ReplaceAll(a, "$T", dir))
			}
			if l.mount != "" {
				m.wrap = append(namespace[:len(namespace):len(namespace)], shell(l.mount)...)
			}
			m.start()
			ctx, cli := testContext(t), m.client()
			_, err1 := cli.AlarmDisarm(ctx, &clientv3.AlarmMember{})
			_, err2 := cli.Put(ctx, "after", "1")
			if err := errors.Join(err1, err2); err != nil {
				t.Fatal(err)
			}
			if !l.once {
				m.kill()
				m.start()
				logs := must(filepath.Glob(filepath.Join(dir, l.raftLog, "*.wal")))(t)
				kept := must(filepath.Glob(filepath.Join(dir, l.raftLog, "etcd", "*.wal")))(t)
				if len(logs) == 0 || (len(kept) == 0) != l.fresh {
					t.Errorf("in %s are the raft logs %q of ours and %q of etcd", l.raftLog, logs, kept)
				}
				if _, err := os.Stat(filepath.Join(dir, "disk", "lost+found")); err != nil {
					t.Error(err)
				}
			}
			for _, key := range keys {
				if r := must(cli.Get(ctx, key))(t); r.Count != 1 {
					t.Errorf("key %s is missing", key)
				}
			}
		})
	}
}
