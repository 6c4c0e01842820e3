package datadir

import (
	"errors"
	"fmt"
	"path"

	"keelson/internal/vfs"
)

// The guard cannot replace etcd's database in one step, so a second mechanism keeps etcd out while
// files move. The etcd program exits before it opens any file if the data directory contains both
// "member" and "proxy". The fence is a regular file named proxy: it appears and disappears atomically,
// and it cannot be confused with the directory of a v2 proxy. An embedded etcd does not check for it.

const fenceText = `Keelson created this file to keep etcd from starting while it moves the files of this member.
If it is still here, that work was interrupted. Do not delete it. Start Keelson to go on with
Keelson, or run "etcdutl adopt --undo" on this data directory to go back to etcd.
`

// FenceFile is the name of the fence.
func (d Dirs) FenceFile() string { return path.Join(d.Data, "proxy") }

// Fenced reports whether the fence exists.
func (d Dirs) Fenced(fsys vfs.FS) bool {
	info, err := fsys.Stat(d.FenceFile())
	return err == nil && !info.IsDir
}

// Fence durably creates the fence.
func (d Dirs) Fence(fsys vfs.FS) error {
	if !d.Fenced(fsys) {
		if err := vfs.WriteFile(fsys, d.FenceFile(), []byte(fenceText)); err != nil {
			return fmt.Errorf("cannot keep etcd from starting while files are moved: %w", err)
		}
	}
	return fsys.SyncDir(d.Data)
}

// Unfence durably removes the fence, if there is one.
func (d Dirs) Unfence(fsys vfs.FS) error {
	if !d.Fenced(fsys) {
		return nil
	}
	return errors.Join(fsys.Remove(d.FenceFile()), fsys.SyncDir(d.Data))
}
