package datadir

import (
	"fmt"
	"path"

	"keelson/internal/base/vfs"
)

// RestoringSuffix marks a new member that a restore builds.
const RestoringSuffix = ".restoring"

// AdoptingMark names a file that is in the target of `etcdutl adopt --to` until the member is complete.
func (d Dirs) AdoptingMark() string { return path.Join(d.Data, "member.adopting") }

// CheckFinished returns an error if a command that builds a member in the directory has not finished.
// Otherwise the server would mistake the directory for a new member's and serve an empty keyspace.
func (d Dirs) CheckFinished(fsys vfs.FS) error {
	switch {
	case d.CutOff(fsys):
		return fmt.Errorf("a recovery of %s was cut off: repeat `etcdutl recover apply` with the same plan", d.Data)
	case exists(fsys, d.AdoptingMark()):
		return fmt.Errorf("the conversion into %s has not finished: repeat `etcdutl adopt --to`", d.Data)
	case exists(fsys, d.WithSuffix(RestoringSuffix).Member) && !exists(fsys, d.Member):
		return fmt.Errorf("the restore into %s has not finished: repeat it, or delete %s to start without data",
			d.Data, d.WithSuffix(RestoringSuffix).Member)
	}
	return nil
}

// CopyMark names an empty file next to a raft log that `etcdutl adopt --to` has copied from a --wal-dir.
// The file distinguishes the copy from the original, which has the same entries.
func (d Dirs) CopyMark() string { return path.Join(d.WAL, "KEELSON-raft-log") }

// CheckWALDir returns an error if the member's raft log was copied into the data directory and --wal-dir
// names a different log, most likely etcd's original. Any other log in the data directory is ignored, as
// etcd does: it is left over from a move to --wal-dir.
func (d Dirs) CheckWALDir(fsys vfs.FS) error {
	inside := Of(d.Data, "")
	if !exists(fsys, inside.CopyMark()) || exists(fsys, d.CopyMark()) {
		return nil
	}
	return fmt.Errorf("`etcdutl adopt --to` put this member's raft log in %s, not in %s: start without --wal-dir, "+
		"or move all files from there to an empty directory and use that as --wal-dir", inside.WAL, d.WAL)
}

func exists(fsys vfs.FS, name string) bool {
	_, err := fsys.Stat(name)
	return err == nil
}
