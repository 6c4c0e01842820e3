package proc

import (
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

// TestSlowDisk checks only that the delay is at least as long as requested, which also holds on a busy machine.
func TestSlowDisk(t *testing.T) {
	const delay = 100 * time.Millisecond
	disk, err := NewSlowDisk(delay)
	if err != nil {
		t.Skip(err) // some sandboxes forbid seccomp listeners
	}
	for _, call := range []string{"fsync", "fdatasync"} {
		cmd := exec.Command("dd", "if=/dev/zero", "count=1", "conv="+call, "of="+filepath.Join(t.TempDir(), "file"))
		begin := time.Now()
		if err := disk.start(cmd); err != nil {
			t.Fatal(err)
		}
		if err := cmd.Wait(); err != nil {
			t.Fatalf("dd with %s: %v", call, err)
		}
		if took := time.Since(begin); took < delay {
			t.Errorf("dd with %s took %v, want at least %v", call, took, delay)
		}
	}
}
