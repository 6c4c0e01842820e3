package repair

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"keelson/internal/base/vfs"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// A repair never deletes the files that it replaces, or that earlier repairs replaced. The
// majority may be wrong, for example because its disks were wiped, and then these files are the
// only copy of the data. That applies to every kind of repair: a member that cannot open its files
// cannot compare them with the other members' either.

// minHeadroom is the free space that even the smallest store needs for the segments of its logs.
const minHeadroom = 16 << 20

// checkSpace returns an error unless the disks can hold the old files, a snapshot of stateBytes,
// and the next segments of both logs.
func (m *Manager) checkSpace(kind string, stateBytes int64) error {
	// Each log has an active and a spare segment. Segments start small and grow with the store.
	segments := cmp.Or(m.cfg.WAL.SegmentBytes, wal.DefaultSegmentBytes) +
		cmp.Or(m.cfg.Transfer.SegmentBytes, revlog.DefaultSegmentBytes)
	headroom := min(2*segments, minHeadroom+stateBytes)
	sidecars := stateBytes / 4
	need := stateBytes + sidecars + headroom
	if kind == scrub.Identity {
		if err := m.checkFree(m.cfg.Dirs.WAL, min(headroom, minHeadroom)); err != nil {
			return err
		}
		return m.checkFree(m.cfg.Dirs.Member, need)
	}
	raftLog, err := wal.Segments(m.cfg.FS, m.cfg.Dirs.WAL) // setAside copies it
	if err != nil {
		return err
	}
	for _, segment := range raftLog {
		need += segment.Bytes
	}
	return m.checkFree(m.cfg.Dirs.Member, need)
}

func (m *Manager) checkFree(dir string, need int64) error {
	free, err := m.cfg.FS.FreeBytes(dir)
	if err != nil || free >= need { // if the free space is unknown, the transfer will show it
		return nil
	}
	advice := "free some space"
	if earlier := m.cfg.Dirs.Replaced(m.cfg.FS); len(earlier) > 0 {
		advice += ", for example by moving away " + strings.Join(earlier, " and ")
	}
	return fmt.Errorf("%w: a repair keeps the old files, so it needs %s in %s, where %s are free; %s",
		vfs.ErrNoSpace, humanize.Bytes(uint64(need)), dir, humanize.Bytes(uint64(free)), advice)
}

// setAside moves the old files into a directory with the layout of a member's directory. It can be
// repeated after a crash or an error, and it deletes nothing.
func (m *Manager) setAside() error {
	j := m.job
	if j.Kept == "" {
		j.Kept = m.unusedName()
		if err := m.save(j); err != nil {
			return err
		}
	}
	kept := path.Join(m.cfg.Dirs.Member, j.Kept)
	if err := m.makeKeptDir(kept); err != nil {
		return err
	}
	err := m.moveAway(m.cfg.Dirs.Checkpoints, path.Join(kept, "snap"), func(name string) bool {
		isOldMark := name == wal.MarkName && j.Kind == scrub.Identity
		return strings.Contains(name, ".ckpt") || name == mvcc.IndexFileName || isOldMark
	})
	if err != nil {
		return err
	}
	err = m.moveAway(m.cfg.Dirs.Member, kept, func(name string) bool {
		return revlog.IsDirName(name) && name != j.Received
	})
	if err != nil {
		return err
	}
	keptWAL := path.Join(kept, "wal")
	if j.Kind == scrub.Identity {
		err = m.moveAway(m.cfg.Dirs.WAL, keptWAL, func(name string) bool { return strings.Contains(name, ".wal") })
	} else {
		err = m.copyRaftLog(keptWAL)
	}
	if err != nil {
		return err
	}
	j.SetAside = true
	return m.save(j)
}

// unusedName returns a name for the replaced files that no earlier repair has used. The time alone
// is not enough, because the clock may have been set back.
func (m *Manager) unusedName() string {
	first := datadir.ReplacedPrefix + m.job.Damage.Time.UTC().Format("20060102T150405Z")
	used := m.cfg.Dirs.Replaced(m.cfg.FS)
	name := first
	for n := 2; slices.ContainsFunc(used, func(dir string) bool { return path.Base(dir) == name }); n++ {
		name = fmt.Sprintf("%s-%d", first, n)
	}
	return name
}

func (m *Manager) makeDir(dir string) error {
	if err := m.cfg.FS.MkdirAll(dir); err != nil {
		return err
	}
	return m.cfg.FS.SyncDir(path.Dir(dir))
}

// makeKeptDir creates a directory for replaced files. It adds a copy of the keyring, because the
// member will forget the data keys of these files.
func (m *Manager) makeKeptDir(dir string) error {
	if err := m.makeDir(dir); err != nil {
		return err
	}
	err := m.copyFile(path.Join(m.cfg.Dirs.Member, keyring.FileName), path.Join(dir, keyring.FileName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // without a keyring the member is not encrypted
		return err
	}
	return m.cfg.FS.SyncDir(dir)
}

// moveAway moves the matching files to another directory. If the destination is on another file system, it
// moves them to a subdirectory of the source instead. The source directory itself is not moved, because it may
// be a mount point.
func (m *Manager) moveAway(from, to string, match func(name string) bool) error {
	if err := m.makeDir(to); err != nil {
		return err
	}
	err := m.moveFiles(from, to, match)
	if !isCrossDevice(err) {
		return err
	}
	to = path.Join(from, m.job.Kept)
	if err := m.makeKeptDir(to); err != nil {
		return err
	}
	return m.moveFiles(from, to, match)
}

func (m *Manager) moveFiles(from, to string, match func(name string) bool) error {
	names, err := m.cfg.FS.List(from)
	if err != nil {
		return err
	}
	for _, name := range names {
		if !match(name) {
			continue
		}
		if err := m.cfg.FS.Rename(path.Join(from, name), path.Join(to, name)); err != nil {
			return err
		}
	}
	if err := m.cfg.FS.SyncDir(to); err != nil {
		return err
	}
	return m.cfg.FS.SyncDir(from)
}

// isCrossDevice reports whether a rename failed because its target is on another file system.
func isCrossDevice(err error) bool {
	const notSameDevice = syscall.Errno(17) // ERROR_NOT_SAME_DEVICE
	return errors.Is(err, syscall.EXDEV) || runtime.GOOS == "windows" && errors.Is(err, notSameDevice)
}

// copyRaftLog copies a raft log that stays in use. It holds the only copy of the writes since the
// last checkpoint, and the member drops these entries once it has the leader's snapshot.
func (m *Manager) copyRaftLog(to string) error {
	segments, err := wal.Segments(m.cfg.FS, m.cfg.Dirs.WAL)
	if err != nil {
		return err
	}
	if err := m.makeDir(to); err != nil {
		return err
	}
	for _, segment := range segments {
		m.cfg.Alive()
		if err := m.copyFile(path.Join(m.cfg.Dirs.WAL, segment.Name), path.Join(to, segment.Name)); err != nil {
			return err
		}
	}
	return m.cfg.FS.SyncDir(to)
}

// copyFile copies a file and syncs the copy, but not its directory.
func (m *Manager) copyFile(from, to string) error {
	src, err := m.cfg.FS.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	size, err := src.Size()
	if err != nil {
		return err
	}
	dst, err := m.cfg.FS.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.NewOffsetWriter(dst, 0), io.NewSectionReader(src, 0, size))
	if err == nil {
		err = dst.Sync()
	}
	return errors.Join(err, dst.Close())
}

// publishKept moves the replaced files up into the data directory, where they are easier to find
// and survive the removal of the member's directory. If that fails, for example because the
// member's directory is a mount point, they are safe where they are.
func (m *Manager) publishKept() {
	if m.cfg.FS.Rename(path.Join(m.cfg.Dirs.Member, m.job.Kept), path.Join(m.cfg.Dirs.Data, m.job.Kept)) == nil {
		_ = m.cfg.FS.SyncDir(m.cfg.Dirs.Data) // after a crash they are in either place
	}
}

// remindOfKept logs the location of the files that repairs have replaced.
func (m *Manager) remindOfKept() {
	if dirs := m.cfg.Dirs.Replaced(m.cfg.FS); len(dirs) > 0 {
		m.cfg.Logger.Warn(
			"the files that a repair replaced are kept; remove them once you know that the cluster has your data",
			zap.Strings("directories", dirs),
		)
	}
}
