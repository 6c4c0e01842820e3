//go:build linux || darwin

package vfs

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustWrite(t *testing.T, f File, p []byte, off int64) {
	t.Helper()
	if _, err := f.WriteAt(p, off); err != nil {
		t.Fatal(err)
	}
}

func TestOSFullDiskIsErrNoSpace(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT} {
		for _, err := range []error{
			&fs.PathError{Op: "write", Path: "p", Err: errno},
			&os.LinkError{Op: "rename", Old: "o", New: "p", Err: errno},
		} {
			got := wrapOS(err)
			var p *fs.PathError
			if !errors.Is(got, ErrNoSpace) || !errors.Is(got, errno) || !errors.As(got, &p) || p.Path != "p" {
				t.Errorf("wrapOS(%v) = %v, want ErrNoSpace wrapping the errno and the path", err, got)
			}
		}
		if got := wrapOS(errno); !errors.Is(got, ErrNoSpace) {
			t.Errorf("wrapOS(%v) = %v, want ErrNoSpace", errno, got)
		}
	}
	other := &fs.PathError{Op: "write", Path: "p", Err: syscall.EIO}
	if got := wrapOS(other); got != error(other) || errors.Is(got, ErrNoSpace) {
		t.Errorf("wrapOS(%v) = %v, want the error unchanged", other, got)
	}
}

func TestOSWriteZerosExtends(t *testing.T) {
	name := t.TempDir() + "/a"
	f, err := openOS(name, os.O_RDWR|os.O_CREATE)
	must(t, err)
	mustWrite(t, f, []byte("abc"), 0)
	must(t, f.writeZeros(3, 2*zeroChunkBytes+7))
	must(t, f.writeZeros(10, 5)) // nothing to do
	must(t, f.Close())
	got, err := ReadFile(OS{}, name, 1<<20)
	must(t, err)
	if len(got) != 2*zeroChunkBytes+7 || string(got[:3]) != "abc" || strings.Trim(string(got[3:]), "\x00") != "" {
		t.Fatalf("the file has %d bytes starting with %q, want %d: abc and then zeros",
			len(got), got[:3], 2*zeroChunkBytes+7)
	}
}

func TestOSModes(t *testing.T) {
	dir := t.TempDir()
	must(t, OS{}.MkdirAll(dir+"/d"))
	must(t, WriteFile(OS{}, dir+"/d/f", nil))
	for name, want := range map[string]fs.FileMode{"/d": 0o700, "/d/f": 0o600} {
		info, err := OS{}.Stat(dir + name)
		must(t, err)
		if info.Mode.Perm() != want {
			t.Errorf("%s has mode %v, want %v", name, info.Mode.Perm(), want)
		}
	}
}

// TestOSLinksAndPipes checks that no write follows a link in the last element, and that no call waits for a pipe.
func TestOSLinksAndPipes(t *testing.T) {
	dir, fsys := t.TempDir(), OS{}
	must(t, WriteFile(fsys, dir+"/key", []byte("secret")))
	must(t, os.Symlink("key", dir+"/link"))
	must(t, os.Symlink("missing", dir+"/dangling"))
	must(t, os.Symlink(".", dir+"/dir"))
	must(t, syscall.Mkfifo(dir+"/pipe", 0o600))
	for _, name := range []string{"/link", "/dangling", "/pipe"} {
		_, create := fsys.Create(dir + name)
		_, write := fsys.OpenReadWrite(dir + name)
		_, lock := fsys.Lock(dir + name)
		for call, err := range map[string]error{"Create": create, "OpenReadWrite": write, "Lock": lock} {
			if !errors.Is(err, ErrNotRegular) {
				t.Errorf("%s(%s) returned %v, want ErrNotRegular", call, name, err)
			}
		}
	}
	if _, err := fsys.Open(dir + "/pipe"); !errors.Is(err, ErrNotRegular) {
		t.Errorf("Open of a pipe returned %v, want ErrNotRegular", err)
	}
	if fsys.SyncDir(dir+"/pipe") == nil {
		t.Error("SyncDir of a pipe succeeded, want an error")
	}
	for name, want := range map[string]string{dir + "/link": "secret", os.DevNull: ""} {
		got, err := ReadFile(fsys, name, 100)
		if err != nil || string(got) != want {
			t.Errorf("ReadFile(%s) = %q, %v; want %q", name, got, err, want)
		}
	}
	must(t, WriteFile(fsys, dir+"/dir/new", nil))
	must(t, fsys.SyncDir(dir+"/dir"))
	must(t, WriteFile(fsys, FollowLinks(fsys, dir+"/link"), nil))
}

func TestConfine(t *testing.T) {
	dir := t.TempDir()
	must(t, OS{}.MkdirAll(dir+"/real"))
	must(t, WriteFile(OS{}, dir+"/key", []byte("secret")))
	must(t, os.Symlink("real", dir+"/root"))
	must(t, os.Symlink(dir, dir+"/real/up"))
	root := dir + "/root"
	fsys := Confine(&Retrying{FS: OS{}}, root)
	must(t, fsys.MkdirAll(root+"/a/b"))
	must(t, WriteFile(fsys, root+"/a/b/c", nil))
	must(t, SyncParents(fsys, root+"/a/b"))

	_, open := fsys.Open(root + "/up/key")
	_, create := fsys.Create(root + "/up/key")
	_, list := fsys.List(root + "/up")
	for call, err := range map[string]error{
		"Open": open, "Create": create, "List": list, "Remove": fsys.Remove(root + "/up/key"),
		"MkdirAll": fsys.MkdirAll(root + "/up/new"), "Rename": fsys.Rename(root+"/a/b/c", root+"/up/key"),
	} {
		if !errors.Is(err, ErrNotRegular) {
			t.Errorf("%s through a link returned %v, want ErrNotRegular", call, err)
		}
	}
	if _, err := fsys.Open(dir + "/key"); !errors.Is(err, errOutside) {
		t.Errorf("Open outside the root returned %v, want %v", err, errOutside)
	}
}
