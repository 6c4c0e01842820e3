package backup

import (
	"errors"
	"io/fs"
	"net/url"
	"strings"
	"testing"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
)

// TestPutIsDurable checks that an object survives a power cut, with the directories that Put has created.
func TestPutIsDurable(t *testing.T) {
	disk := memfs.NewMem()
	must(t, disk.MkdirAll("/mnt/backups"))
	s, err := newDirStore(&url.URL{Path: "/mnt/backups"}, Outside{FS: disk, Clock: clock.Real{}})
	if err == nil {
		_, err = s.Put(t.Context(), "base/log/1", strings.NewReader("x"))
	}
	if err == nil {
		_, err = disk.Crash(memfs.CrashLose, 0).Stat("/mnt/backups/base/log/1")
	}
	if err != nil {
		t.Error(err)
	}
}

// TestDeleteAfterKill checks that an object is deleted only when the one that replaces it is durable.
func TestDeleteAfterKill(t *testing.T) {
	for seed := range uint64(20) {
		disk := memfs.NewMem()
		must(t, disk.MkdirAll("/b"))
		s, err := newDirStore(&url.URL{Path: "/b"}, Outside{FS: disk, Clock: clock.Real{}})
		if err == nil {
			_, err = s.Put(t.Context(), "log/old", strings.NewReader("x"))
		}
		if err == nil {
			_, err = disk.Create("/b/log/new") // by a process that was killed
		}
		if err == nil {
			err = s.Delete(t.Context(), "log/old")
		}
		if names, _ := disk.Crash(memfs.CrashRandom, seed).List("/b/log"); err != nil || len(names) == 0 {
			t.Fatalf("seed %d: objects %v, error %v", seed, names, err)
		}
	}
}

// TestMissingDirectory checks that a store whose directory is missing fails, and does not create the directory.
func TestMissingDirectory(t *testing.T) {
	disk := memfs.NewMem()
	s, err := OpenStore("file:///mnt/backups", Outside{FS: disk, Clock: clock.Real{}})
	must(t, err)
	_, put := s.Put(t.Context(), "a", strings.NewReader("x"))
	_, get := s.Get(t.Context(), "a")
	_, list := s.List(t.Context(), "")
	for call, err := range map[string]error{"Put": put, "Get": get, "List": list} {
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s returned %v, want an error other than that of a missing object", call, err)
		}
	}
	if _, err := disk.Stat("/mnt"); err == nil {
		t.Error("the store created its directory")
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
