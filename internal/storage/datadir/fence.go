package datadir

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"keelson/internal/base/vfs"
)

// The guard cannot replace etcd's database in one step, so a second mechanism keeps etcd out while
// files move. The etcd program exits before it opens any file if the data directory contains both
// "member" and "proxy". The fence is a regular file named proxy: it appears and disappears atomically,
// and it cannot be confused with the directory of a v2 proxy. An embedded etcd does not check for it.

const fenceText = `Keelson created this file to keep etcd from starting while it converts the files of this member.
If it is still here, that work was interrupted. Do not delete it. Start Keelson to go on with
Keelson, or run "etcdutl adopt --undo" on this data directory to go back to etcd.
`

// FenceFile is the name of the fence.
func (d Dirs) FenceFile() string { return path.Join(d.Data, "proxy") }

// Fenced reports whether the fence exists. A file with different content is not ours, but incomplete text is
// accepted because a crash may have interrupted the write.
func (d Dirs) Fenced(fsys vfs.FS) bool {
	info, err := fsys.Stat(d.FenceFile())
	if err != nil || info.IsDir || info.Size > int64(len(fenceText)) {
		return false
	}
	text, _ := vfs.ReadFile(fsys, d.FenceFile(), int64(len(fenceText))) // unreadable if root created it
	for i, b := range text {
		if b != 0 && b != fenceText[i] {
			return false
		}
	}
	return true
}

// Fence durably creates the fence.
func (d Dirs) Fence(fsys vfs.FS) error {
	if !d.Fenced(fsys) {
		names, _ := fsys.List(d.Data) // unlike Stat, this finds a dangling link
		if slices.Contains(names, path.Base(d.FenceFile())) {
			return fmt.Errorf("%s is in the way: move it out of the data directory", d.FenceFile())
		}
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
