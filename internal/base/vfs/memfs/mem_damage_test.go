package memfs

import (
	"errors"
	"strings"
	"testing"

	"keelson/internal/base/vfs"
)

// diskWith returns a disk on which each directory has a durable file "f" that contains "abcdef".
func diskWith(t *testing.T, dirs ...string) *Mem {
	t.Helper()
	m := NewMem()
	for _, dir := range dirs {
		if err := errors.Join(m.MkdirAll(dir), vfs.WriteFile(m, dir+"/f", []byte("abcdef"))); err != nil {
			t.Fatal(err)
		}
	}
	return m.CrashClone(CrashKeep, 1)
}

func TestKeepFull(t *testing.T) {
	m := diskWith(t, "full", "other")
	m.KeepFull(func(name string) bool { return strings.HasPrefix(name, "full") })
	m = m.CrashClone(CrashLose, 1)
	if err := m.Remove("full/f"); err != nil {
		t.Fatal(err)
	}
	if err := vfs.WriteFile(m, "full/g", []byte("x")); !errors.Is(err, vfs.ErrNoSpace) {
		t.Errorf("write after freeing space on the full volume: got %v, want %v", err, vfs.ErrNoSpace)
	}
	if free, err := m.FreeBytes("full"); free != 0 || err != nil {
		t.Errorf("FreeBytes of the full volume = %d, %v; want 0", free, err)
	}
	if err := vfs.WriteFile(m, "other/g", []byte("x")); err != nil {
		t.Errorf("write to another volume: got %v, want no error", err)
	}
	m.KeepFull(nil)
	if err := vfs.WriteFile(m, "full/g", []byte("x")); err != nil {
		t.Errorf("write after the shortage: got %v, want no error", err)
	}
}

func TestCutShort(t *testing.T) {
	m := diskWith(t, "d")
	if err := m.CutShort("d/f", 2); err != nil {
		t.Fatal(err)
	}
	for when, disk := range map[string]*Mem{"before": m, "after": m.CrashClone(CrashLose, 1)} {
		if got, err := vfs.ReadFile(disk, "d/f", 100); string(got) != "ab" {
			t.Errorf("the file %s a power cut = %q, %v; want %q", when, got, err, "ab")
		}
	}
}
