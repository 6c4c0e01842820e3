//go:build linux || darwin

package etcdutl

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/testing/adopttest"
)

// TestOwner checks that files that root creates in another user's directory belong to that user. When the test
// does not run as root, this holds trivially.
func TestOwner(t *testing.T) {
	uid, gid := os.Getuid(), os.Getgid()
	if uid == 0 {
		uid, gid = 12345, 12346
	}
	give := func(dir string) {
		must(t, filepath.WalkDir(dir, func(name string, _ fs.DirEntry, err error) error {
			must(t, err)
			return os.Lchown(name, uid, gid)
		}))
	}
	snapshot := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20})
	etcd := adopttest.Etcd{Terms: []uint64{1, 2}, Commit: 2, Applied: 2, Term: 2, Records: 3}
	for _, c := range []struct {
		line string
		dir  func(home string) // the existing directory
	}{
		{"snapshot restore " + snapshot + " --data-dir HOME", nil},
		{"snapshot restore " + snapshot + " --data-dir HOME/of/m1 --wal-dir HOME/wal/m1", nil},
		{"adopt HOME/d", func(home string) { must(t, os.Rename(etcdDir(t, etcd), home+"/d")) }},
		{"adopt HOME/d --to HOME/new", func(home string) { must(t, os.Rename(etcdDir(t, etcd), home+"/d")) }},
		{"defrag --data-dir HOME/d", func(home string) {
			must(t, os.Rename(etcdDir(t, etcd), home+"/d"))
			if rc, _, stderr := onDisk(vfs.OS{}, "adopt", home+"/d"); rc != 0 {
				t.Fatal(stderr)
			}
		}},
	} {
		home := filepath.ToSlash(t.TempDir())
		if c.dir != nil {
			c.dir(home)
		}
		give(home)
		if rc, _, stderr := onDisk(vfs.OS{}, strings.Fields(strings.ReplaceAll(c.line, "HOME", home))...); rc != 0 {
			t.Errorf("%s: exit code %d, stderr %q; want 0", c.line, rc, stderr)
		}
		files := 0
		must(t, filepath.WalkDir(home, func(name string, _ fs.DirEntry, err error) error {
			must(t, err)
			st, err := os.Lstat(name)
			must(t, err)
			files++
			if sys := st.Sys().(*syscall.Stat_t); int(sys.Uid) != uid || int(sys.Gid) != gid {
				t.Errorf("%s: %s belongs to %d:%d, want %d:%d", c.line, name, sys.Uid, sys.Gid, uid, gid)
			}
			return nil
		}))
		if files < 5 {
			t.Errorf("%s created %d files, want at least 5", c.line, files)
		}
	}
}
