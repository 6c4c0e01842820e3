package vfs_test

import (
	"io/fs"
	"syscall"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

func TestSyncParentsErrors(t *testing.T) {
	for cause, fails := range map[error]bool{
		syscall.EIO: true, vfs.ErrNoSpace: true, syscall.EMFILE: true, fs.ErrPermission: false,
		syscall.EINVAL: false,
	} {
		disk := memfs.NewFaulty(memfs.NewMem())
		disk.Inject(memfs.Rule{Op: memfs.OpSyncDir, Name: "a", Err: cause})
		if err := vfs.SyncParents(disk, "/a/b/c"); (err != nil) != fails {
			t.Errorf("SyncParents with injected error %q = %v, want failure: %v", cause, err, fails)
		}
	}
}
