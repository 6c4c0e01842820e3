package reencrypt

import (
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// Survey maps each data key number to its use in a data directory. Number 0 stands for plaintext.
type Survey map[uint32]Use

// Use is a count of files and their total size in bytes, including preallocated space.
type Use struct {
	Files int64
	Bytes int64
}

func (s Survey) add(number uint32, files, bytes int64) {
	u := s[number]
	s[number] = Use{u.Files + files, u.Bytes + bytes}
}

// Sum returns the total use of the data keys for which the match function returns true.
func (s Survey) Sum(match func(number uint32) bool) (sum Use) {
	for number, u := range s {
		if match(number) {
			sum.Files += u.Files
			sum.Bytes += u.Bytes
		}
	}
	return sum
}

// Look surveys a data directory by reading the headers of all files that contain keys or values. It
// needs no encryption key, and is safe to call while the member is running.
func Look(fsys vfs.FS, dirs datadir.Dirs) (Survey, error) {
	s := Survey{}
	if err := s.raftLog(fsys, dirs.WAL); err != nil {
		return nil, err
	}
	if err := s.whole(fsys, dirs.Checkpoints, ".ckpt", ".index", ".broken"); err != nil {
		return nil, err
	}
	if err := s.whole(fsys, dirs.Member, path.Base(dirs.RepairFile())); err != nil {
		return nil, err
	}
	logs, err := revisionLogs(fsys, dirs)
	if err != nil {
		return nil, err
	}
	for _, dir := range logs {
		if err := s.revisionLog(fsys, dir); err != nil {
			return nil, err
		}
		if err := s.whole(fsys, dir, ".db"); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// revisionLogs returns the directories of the member's revision logs.
func revisionLogs(fsys vfs.FS, dirs datadir.Dirs) (logs []string, err error) {
	names, err := fsys.List(dirs.Member)
	for _, name := range names {
		if revlog.IsDirName(name) {
			logs = append(logs, path.Join(dirs.Member, name))
		}
	}
	return logs, err
}

// raftLog adds the raft log segments in dir, which may be missing.
func (s Survey) raftLog(fsys vfs.FS, dir string) error {
	uses, err := wal.KeyUses(fsys, dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for number, u := range uses {
		s.add(number, int64(u.Files), u.Bytes)
	}
	return nil
}

// revisionLog adds the revision log segments in dir, which a received snapshot may have replaced in the
// meantime. Sidecars are encrypted under the keys of their segments, and replaced with them.
func (s Survey) revisionLog(fsys vfs.FS, dir string) error {
	uses, err := revlog.KeyUses(fsys, dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for number, u := range uses {
		s.add(number, int64(u.Files), u.Bytes)
	}
	return nil
}

// whole adds the files in dir that have one of the given suffixes. Such files are written once, sequentially.
func (s Survey) whole(fsys vfs.FS, dir string, suffixes ...string) error {
	names, err := fsys.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		for _, suffix := range suffixes {
			if !strings.HasSuffix(name, suffix) {
				continue
			}
			name := path.Join(dir, name)
			info, err := fsys.Stat(name)
			if err == nil && info.IsDir {
				continue
			}
			var number uint32
			if err == nil {
				number, _, err = encryption.ReadKeyring(fsys, name)
			}
			var damaged *encryption.FormatError
			if errors.Is(err, fs.ErrNotExist) || errors.As(err, &damaged) {
				continue // deleted meanwhile, or damaged
			}
			if err != nil {
				return err
			}
			s.add(number, 1, info.Size)
		}
	}
	return nil
}

// Leftovers describes the plaintext files that are not in use.
type Leftovers struct {
	Use
	Dirs []string // the directories that contain them
}

// Originals returns the plaintext files that an adoption, a repair, a recovery or an interrupted restore
// has left. Only the operator removes them.
func Originals(fsys vfs.FS, dirs datadir.Dirs) (all Leftovers) {
	for _, dir := range leftoverDirs(fsys, dirs) {
		s := Survey{}
		s.addTree(fsys, dir, maxDepth)
		if s[0].Files > 0 {
			all.Files += s[0].Files
			all.Bytes += s[0].Bytes
			all.Dirs = append(all.Dirs, dir)
		}
	}
	return all
}

// leftoverDirs returns the directories in and next to the member's own that the member does not use. It
// does not depend on a list of their names, so it also finds the copies that an operator has made there.
func leftoverDirs(fsys vfs.FS, dirs datadir.Dirs) (found []string) {
	inUse, _ := revisionLogs(fsys, dirs)
	inUse = append(inUse, dirs.Member, dirs.Checkpoints, dirs.WAL)
	add := func(parent, prefix string) {
		for _, dir := range subdirs(fsys, parent) {
			if strings.HasPrefix(path.Base(dir), prefix) && !slices.Contains(inUse, dir) && !slices.Contains(found, dir) {
				found = append(found, dir)
			}
		}
	}
	add(dirs.Data, path.Base(dirs.Member))
	add(path.Dir(dirs.WAL), path.Base(dirs.WAL)+".")
	for _, parent := range []string{dirs.Member, dirs.Checkpoints, dirs.WAL} {
		add(parent, "")
	}
	return found
}

// subdirs returns the directories in dir, which may be missing.
func subdirs(fsys vfs.FS, dir string) (found []string) {
	names, _ := fsys.List(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		if info, err := fsys.Stat(name); err == nil && info.IsDir {
			found = append(found, name)
		}
	}
	return found
}

// maxDepth limits how many levels of directories addTree visits, because symbolic links may form a cycle.
const maxDepth = 5

// addTree adds the files with keys or values below dir. A keyring says nothing about the files next to it,
// which may date from the middle of a conversion, so each file is judged by its header. Files that cannot
// be read are skipped.
func (s Survey) addTree(fsys vfs.FS, dir string, depth int) {
	if depth == 0 {
		return
	}
	_ = s.raftLog(fsys, dir)
	_ = s.revisionLog(fsys, dir)
	_ = s.whole(fsys, dir, ".ckpt", ".ckpt.broken", ".index", "db", ".snap")
	for _, sub := range subdirs(fsys, dir) {
		s.addTree(fsys, sub, depth-1)
	}
}
