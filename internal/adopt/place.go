package adopt

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/datadir"
	"keelson/internal/keyring"
	"keelson/internal/revlog"
	"keelson/internal/vfs"
)

// plan lists the files to move. No directory is renamed: overlayfs does not support that, and a
// directory may be a mount point or a link. Each file stays on its disk.
type plan struct {
	Present []move `json:"present"` // of the current member: x to etcd/x
	Next    []move `json:"next"`    // of the new member: adopting/y to y
}

// move renames a file. From and To are relative to a directory of the member.
type move struct {
	In   place  `json:"in"`
	From string `json:"from"`
	To   string `json:"to"`
}

// place is one of the directories of a member.
type place string

const (
	inMember place = "member"
	inSnap   place = "snap"
	inWAL    place = "wal"
)

var places = []place{inMember, inSnap, inWAL}

func (p place) of(d datadir.Dirs) string {
	switch p {
	case inSnap:
		return d.Checkpoints
	case inWAL:
		return d.WAL
	}
	return d.Member
}

// holds reports whether a file in the directory belongs to the member. The root of a disk has
// others, such as lost+found. There are revision logs if etcd was started in a directory of
// ours.
func (p place) holds(name string, isDir bool) bool {
	switch p {
	case inMember:
		return strings.HasPrefix(name, revlog.DefaultDirName)
	case inWAL:
		return !isDir && (strings.Contains(name, ".wal") || strings.HasSuffix(name, ".tmp"))
	}
	return !isDir
}

// planFile is the name of the plan once it is complete.
func planFile(d datadir.Dirs) string { return path.Join(d.Member, "adopting.plan") }

// tmpSuffix is the suffix of the plan while it is written.
const tmpSuffix = ".tmp"

// maxPlanBytes is enough for 100,000 files.
const maxPlanBytes = 16 << 20

// putInPlace moves the original away and the new member to its place. From the moment the plan
// has its final name, an interrupted run is completed by the next one.
func (a *adoption) putInPlace() error {
	return a.exchange(originalDir, adoptingDir)
}

// exchange moves the files of the current member to subdirectory away, and those of the new
// member from subdirectory in.
func (a *adoption) exchange(away, in string) error {
	var all plan
	for _, p := range places {
		if a.To == "" {
			if err := a.addMoves(&all.Present, p, "", away); err != nil {
				return err
			}
		}
		if err := a.addMoves(&all.Next, p, in, ""); err != nil {
			return err
		}
	}
	b, err := json.Marshal(all)
	if err != nil {
		return err
	}
	name := planFile(a.target)
	if err := vfs.WriteFile(a.FS, name+tmpSuffix, b); err != nil {
		return err
	}
	if err := vfs.Move(a.FS, name+tmpSuffix, name); err != nil {
		return errors.Join(err, a.removePlan())
	}
	return a.finish()
}

// addMoves adds the moves of the member's files between two subdirectories of a place.
func (a *adoption) addMoves(moves *[]move, p place, from, to string) error {
	dir := p.of(a.target)
	names, err := a.FS.List(path.Join(dir, from))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := errors.Join(err, a.FS.SyncDir(path.Join(dir, from))); err != nil {
		return err
	}
	for _, name := range names {
		info, err := a.FS.Stat(path.Join(dir, from, name))
		if err != nil {
			return err
		}
		if !p.holds(name, info.IsDir) {
			continue
		}
		files := []string{""}
		if info.IsDir { // a revision log, which has no subdirectories
			if files, err = a.FS.List(path.Join(dir, from, name)); err != nil {
				return err
			}
		}
		for _, file := range files {
			*moves = append(*moves, move{p, path.Join(from, name, file), path.Join(to, name, file)})
		}
	}
	return nil
}

var errPlanLeft = errors.New("all files are in place, but the plan cannot be deleted; check the disk and start again")

// finish executes the plan, which an earlier run may have executed in part. After any error but
// errPlanLeft it undoes everything.
func (a *adoption) finish() (err error) {
	name := planFile(a.target)
	f, err := a.FS.OpenReadWrite(name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := f.TryLock(); err != nil {
		return fmt.Errorf("another process is adopting %s: %w", a.target.Data, err)
	}
	b, err := vfs.ReadFile(a.FS, name, maxPlanBytes)
	if err != nil {
		return err
	}
	var all plan
	if err := json.Unmarshal(b, &all); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if err := a.checkDisks(all); err != nil {
		return err
	}
	err = a.FS.SyncDir(path.Dir(name)) // the run that wrote the plan may have been killed
	if err == nil {
		err = a.carryOut(all.Present)
	}
	if err == nil {
		err = a.carryOut(all.Next)
	}
	if err == nil {
		err = a.removeDirs(adoptingDir)
	}
	if err != nil {
		return errors.Join(err, a.undo(all))
	}
	if err := a.removePlan(); err != nil { // no undo: without the plan nothing may move
		return fmt.Errorf("%w: %w", errPlanLeft, err)
	}
	return nil
}

// checkDisks checks that the same disks are mounted as in the interrupted run.
func (a *adoption) checkDisks(all plan) error {
	for _, m := range slices.Concat(all.Present, all.Next) {
		dir := m.In.of(a.target)
		before, err1 := a.has(path.Join(dir, m.From))
		after, err2 := a.has(path.Join(dir, m.To))
		if err := errors.Join(err1, err2); err != nil {
			return err
		}
		if !before && !after {
			return fmt.Errorf("the adoption of %s was cut off, and %s is not in %s as it was then: mount the same disks, and use the --wal-dir of that time",
				a.target.Data, m.From, dir)
		}
	}
	return nil
}

// carryOut does the moves that are not done yet. etcd's database is the first file to leave and the
// last to return, and the guard takes its place in between, so etcd cannot start on a mix of files.
func (a *adoption) carryOut(moves []move) error {
	var leaving, others, returning []move
	for _, m := range moves {
		dir := m.In.of(a.target)
		switch a.target.DB() {
		case path.Join(dir, m.From):
			leaving = append(leaving, m)
		case path.Join(dir, m.To):
			returning = append(returning, m)
		default:
			others = append(others, m)
		}
	}
	if len(leaving) > 0 {
		if err := a.rename(leaving); err != nil {
			return err
		}
		err := a.target.Guard(a.FS)
		if errors.Is(err, datadir.ErrNoGuard) {
			a.Logger.Warn("adopting without the guard against etcd; never start etcd on this data directory", zap.Error(err))
		} else if err != nil {
			return err
		}
	}
	if err := a.rename(others); err != nil || len(returning) == 0 {
		return err
	}
	if err := a.target.Unguard(a.FS); err != nil {
		return err
	}
	return a.rename(returning)
}

// rename does the moves whose new name does not exist yet, and syncs the directories.
func (a *adoption) rename(moves []move) error {
	dirs := map[string]bool{}
	for _, m := range moves {
		dir := m.In.of(a.target)
		from, to := path.Join(dir, m.From), path.Join(dir, m.To)
		if sub := path.Dir(to); !dirs[sub] && sub != dir {
			if err := errors.Join(a.FS.MkdirAll(sub), a.FS.SyncDir(path.Dir(sub)), a.FS.SyncDir(dir)); err != nil {
				return err
			}
		}
		dirs[path.Dir(to)] = true
		done, err := a.has(to)
		if err == nil && !done {
			dirs[path.Dir(from)] = true
			err = a.FS.Rename(from, to)
		}
		if err != nil {
			return err
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if err := a.FS.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// undo undoes the plan.
func (a *adoption) undo(all plan) error {
	for _, moves := range [][]move{all.Next, all.Present} {
		back := make([]move, len(moves))
		for i, m := range moves {
			back[i] = move{m.In, m.To, m.From}
		}
		if err := a.carryOut(back); err != nil {
			return err
		}
	}
	if err := a.removePlan(); err != nil {
		return err
	}
	return a.giveBack()
}

// giveBack deletes the files of a run that has failed or was undone. If only files of etcd are left
// that includes the keyring: nothing needs it, and the next start would ask for its key.
func (a *adoption) giveBack() error {
	if err := a.sweep(); err != nil || a.To != "" || cutOff(a.FS, a.target) || !Due(a.FS, a.target) {
		return err
	}
	return a.FS.RemoveAll(path.Join(a.target.Member, keyring.FileName))
}

// removePlan deletes the plan and syncs the directory.
func (a *adoption) removePlan() error {
	name := planFile(a.target)
	if err := a.FS.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return a.FS.SyncDir(path.Dir(name))
}

// sweep deletes the files of an unfinished run.
func (a *adoption) sweep() error {
	if decided, err := a.has(planFile(a.target)); err != nil || decided {
		return err
	}
	if a.To != "" {
		return a.FS.RemoveAll(a.target.Member)
	}
	all := []error{a.removeDirs(adoptingDir), a.removeDirs(undoneDir), a.FS.RemoveAll(planFile(a.target) + tmpSuffix)}
	kept := a.target.Subdir(originalDir)
	for _, dir := range []string{kept.Checkpoints, kept.WAL, kept.Member, path.Join(a.target.Member, revlog.DefaultDirName)} {
		if names, err := a.FS.List(dir); err == nil && len(names) == 0 {
			all = append(all, a.FS.Remove(dir))
		}
	}
	return errors.Join(all...)
}

// removeDirs removes the subdirectory of this name in each place.
func (a *adoption) removeDirs(name string) error {
	for _, p := range places {
		if err := errors.Join(a.FS.RemoveAll(p.of(a.target.Subdir(name))), a.FS.SyncDir(p.of(a.target))); err != nil {
			return err
		}
	}
	return nil
}

// makeDir creates a directory and syncs its parents.
func (a *adoption) makeDir(dir string) error {
	if err := a.FS.MkdirAll(dir); err != nil {
		return err
	}
	if err := vfs.SyncParents(a.FS, path.Dir(dir)); err != nil {
		return err
	}
	return a.FS.SyncDir(path.Dir(dir))
}

// has reports whether a file exists.
func (a *adoption) has(name string) (bool, error) {
	_, err := a.FS.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
