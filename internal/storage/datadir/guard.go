package datadir

import (
	"errors"
	"fmt"
	"path"

	"keelson/internal/base/vfs"
)

// etcd can read our raft log but not our data. If it found no database it would create an empty one,
// replay the log and serve whatever keys that produces. The guard prevents this: it is a directory
// with the name of etcd's database. Every etcd release opens the database before it touches the raft
// log or bootstraps a cluster, and exits when that fails.
//
// The guard is a directory rather than a file so that a script that copies member/snap/db as a backup
// fails instead of saving something useless.

// guardHint names an empty file in the guard, for the operator who follows the path in etcd's error
// message. It also keeps tools that skip empty directories from dropping the guard.
const guardHint = "KEELSON-DATA-etcd-cannot-run-here-do-not-remove"

// ErrNoGuard means that the file system did not create the guard's directory. The member can run
// without it. This happens on a full disk, and on an overlayfs without extended attributes, which
// cannot replace a file of its lower layer with a directory.
var ErrNoGuard = errors.New("cannot protect the data directory from being opened by etcd")

// Guarded reports whether the guard exists, which keeps etcd from starting on the directory.
func (d Dirs) Guarded(fsys vfs.FS) bool {
	info, err := fsys.Stat(d.DB())
	return err == nil && info.IsDir
}

// Guard durably creates the guard, or completes one that a crash interrupted. d.Checkpoints must
// exist, and etcd's database must not.
func (d Dirs) Guard(fsys vfs.FS) error {
	hint := path.Join(d.DB(), guardHint)
	if _, err := fsys.Stat(hint); err == nil {
		return nil
	}
	if err := fsys.MkdirAll(d.DB()); err != nil {
		return fmt.Errorf("%w: %w", ErrNoGuard, err)
	}
	if err := fsys.SyncDir(d.Checkpoints); err != nil {
		return err
	}
	if err := vfs.WriteFile(fsys, hint, nil); err != nil {
		return err
	}
	return fsys.SyncDir(d.DB())
}

// Unguard removes the guard, if there is one, so that etcd's database can take its place.
func (d Dirs) Unguard(fsys vfs.FS) error {
	if !d.Guarded(fsys) {
		return nil
	}
	return errors.Join(fsys.RemoveAll(d.DB()), fsys.SyncDir(d.Checkpoints))
}
