package datadir

import (
	"errors"
	"io/fs"
	"path"
	"strings"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/checkpoint"
)

// Dirs holds the paths of a member's directories. The revision log's directory is not included, because its
// name is stored in the checkpoint.
type Dirs struct{ Data, Member, WAL, Checkpoints string }

// Of returns the directories for the flags --data-dir and --wal-dir. walDir may be empty.
func Of(dataDir, walDir string) Dirs { return in(dataDir, "", walDir) }

func in(dataDir, suffix, walDir string) Dirs {
	member := path.Join(dataDir, "member"+suffix)
	d := Dirs{Data: dataDir, Member: member, WAL: path.Join(member, "wal"), Checkpoints: path.Join(member, "snap")}
	if walDir != "" {
		d.WAL = path.Clean(walDir) + suffix
	}
	return d
}

// WALInside reports whether the raft log is in its default location, as it is without --wal-dir.
func (d Dirs) WALInside() bool { return d.WAL == path.Join(d.Member, "wal") }

// WithSuffix returns sibling directories whose names end in suffix. They are on the same file
// systems as d, so a rename turns one member into the other.
func (d Dirs) WithSuffix(suffix string) Dirs {
	if d.WALInside() {
		return in(d.Data, suffix, "")
	}
	return in(d.Data, suffix, d.WAL)
}

// Subdir returns the subdirectory with the given name in each of d's directories. Each is on the
// same file system as its parent, even if the parent is a mount point or a symbolic link.
func (d Dirs) Subdir(name string) Dirs {
	return Dirs{
		Data:        d.Data,
		Member:      path.Join(d.Member, name),
		WAL:         path.Join(d.WAL, name),
		Checkpoints: path.Join(d.Checkpoints, name),
	}
}

// RecoveringSuffix marks a new member that `etcdutl recover apply` builds.
const RecoveringSuffix = ".recovering"

// CutOff reports whether `etcdutl recover apply` was interrupted after it had moved the old member
// away. Starting in that state would create an empty member.
func (d Dirs) CutOff(fsys vfs.FS) bool {
	_, err := fsys.Stat(d.Member)
	_, building := fsys.Stat(d.WithSuffix(RecoveringSuffix).Member)
	return errors.Is(err, fs.ErrNotExist) && building == nil
}

// DB is the name of etcd's database.
func (d Dirs) DB() string { return path.Join(d.Checkpoints, "db") }

// HasDB reports whether etcd's database exists: etcd has used this data directory.
func (d Dirs) HasDB(fsys vfs.FS) bool {
	info, err := fsys.Stat(d.DB())
	return err == nil && !info.IsDir
}

// HasCheckpoint reports whether there is a checkpoint, possibly a damaged one, which shows that
// Keelson has used the data directory. A new member has no checkpoint yet.
func (d Dirs) HasCheckpoint(fsys vfs.FS) bool {
	indexes, err := checkpoint.List(fsys, d.Checkpoints)
	return err == nil && len(indexes) > 0
}

// RepairFile is the name of the file that describes a repair in progress.
func (d Dirs) RepairFile() string { return path.Join(d.Member, "repair") }

// SeriesName is the file in the member's directory that holds the console's plots. It is not part of the member's
// state, and may be deleted at any time.
const SeriesName = "series"

// ReplacedPrefix begins the name of each directory with files that a repair has replaced.
const ReplacedPrefix = "member.damaged-"

// Replaced returns the directories with files that repairs have replaced. They are in the data
// directory, unless the files were on another file system.
func (d Dirs) Replaced(fsys vfs.FS) []string {
	var all []string
	for _, dir := range []string{d.Data, d.Member, d.Checkpoints, d.WAL} {
		names, _ := fsys.List(dir) // it may be missing
		for _, name := range names {
			if strings.HasPrefix(name, ReplacedPrefix) {
				all = append(all, path.Join(dir, name))
			}
		}
	}
	return all
}

// These names in the data directory belong to autopilot.
const (
	// AsidePrefix begins the name of each directory with the files of an earlier member. `etcdutl recover apply` uses
	// it too.
	AsidePrefix = "member.before-"
	// FoundingSuffix marks the first member of a new cluster while it is being built.
	FoundingSuffix = ".founding"
	// UploadName is the file that holds a snapshot while it is being received and restored.
	UploadName = "member.upload"
)
