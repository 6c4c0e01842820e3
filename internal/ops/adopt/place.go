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

	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/revlog"
)

// plan lists the files to move. No directory is renamed: overlayfs does not support that, and a
// directory may be a mount point or a link. Each file stays on its disk.
//
// A plan has no direction. Run executes it forward and Undo backward, whichever of them wrote it.
type plan struct {
	Present []move `json:"present"` // moves etcd's files from NAME to etcd/NAME
	Next    []move `json:"next"`    // moves Keelson's files from adopting/NAME to NAME
	// Fingerprint identifies the state of etcd's files that Keelson's files correspond to.
	Fingerprint uint32 `json:"fingerprint"`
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

// holds reports whether a file in the directory belongs to the member. The root of a disk also has
// unrelated entries, such as lost+found. Revision logs are present if etcd was started in a Keelson
// data directory.
func (p place) holds(name string, isDir bool) bool {
	switch p {
	case inMember:
		return strings.HasPrefix(name, revlog.DefaultDirName)
	case inWAL:
		return !isDir && (strings.Contains(name, ".wal") || strings.HasSuffix(name, ".tmp"))
	}
	return !isDir
}

// planFile returns the path that the plan has once it is completely written.
func planFile(d datadir.Dirs) string { return path.Join(d.Member, "adopting.plan") }

// tmpSuffix is the suffix of the plan while it is written.
const tmpSuffix = ".tmp"

// maxPlanBytes is enough for 100,000 files.
const maxPlanBytes = 16 << 20

// putInPlace moves the original files aside and moves the new member's files into their place.
func (a *adoption) putInPlace() error {
	var all plan
	for _, p := range places {
		if a.To == "" {
			if err := a.addMoves(&all.Present, p, "", originalDir); err != nil {
				return err
			}
		}
		if err := a.addMoves(&all.Next, p, adoptingDir, ""); err != nil {
			return err
		}
	}
	if err := a.checkWaiter(); err != nil {
		return err
	}
	if err := a.writePlan(all); err != nil {
		return err
	}
	return a.withPlan(a.finish)
}

// putBack is the reverse of putInPlace.
func (a *adoption) putBack() error {
	var ours, original []move
	for _, p := range places {
		err := errors.Join(a.addMoves(&ours, p, "", adoptingDir), a.addMoves(&original, p, originalDir, ""))
		if err != nil {
			return err
		}
	}
	if err := a.writePlan(plan{Present: reversed(original), Next: reversed(ours)}); err != nil {
		return errors.Join(err, a.liftFence())
	}
	return a.withPlan(a.undo)
}

func (a *adoption) holdSignals(onSignal func()) (release func()) {
	if a.HoldSignals == nil {
		return func() {}
	}
	return a.HoldSignals(onSignal)
}

// fence keeps etcd from starting on a member that is converted in place.
func (a *adoption) fence() error {
	if a.To != "" {
		return nil
	}
	return a.target.Fence(a.FS)
}

// checkWaiter returns an error if an etcd got past the fence and is waiting for the database's lock. That etcd
// already has the file open, so neither a move nor the guard would stop it once the lock is released.
func (a *adoption) checkWaiter() error {
	if a.To != "" || a.watcher == nil || !a.watcher.Awaited() {
		return nil
	}
	return a.busy(fmt.Errorf("another process has opened %s", a.Source.DB()))
}

// writePlan fences etcd out and then durably writes the plan.
func (a *adoption) writePlan(all plan) (err error) {
	all.Fingerprint, err = a.fingerprint(all.Present)
	if err != nil {
		return err
	}
	if err := a.fence(); err != nil {
		return err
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
	return nil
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

var errPlanLeft = errors.New("all files are in place, but cleaning up failed; check the disk and start again")

// finish executes the plan, which an earlier run may have executed in part. On any error other than
// errPlanLeft, finish undoes all the moves.
func (a *adoption) finish(all plan) error {
	err := a.FS.SyncDir(a.target.Member) // the run that wrote the plan may have been killed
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
	err = a.removePlan()
	if err == nil {
		err = a.liftFence()
	}
	if err != nil {
		// Do not undo the moves, because files must never be moved without a plan on disk.
		return fmt.Errorf("%w: %w", errPlanLeft, err)
	}
	return nil
}

// liftFence removes the fence unless it is still needed. The fence is needed while there is a plan, and
// while neither etcd's database nor the guard exists.
func (a *adoption) liftFence() error {
	planned, err := a.has(planFile(a.target))
	if err != nil || planned || !exists(a.FS, a.target.DB()) {
		return err
	}
	if err := a.FS.SyncDir(a.target.Member); err != nil { // the plan must not reappear after a power failure
		return err
	}
	if !a.target.Fenced(a.FS) { // a killed run may have removed it without syncing
		return a.FS.SyncDir(a.target.Data)
	}
	return a.target.Unfence(a.FS)
}

// carryOut performs the moves that are not done yet. etcd's database is the first file to be moved away and
// the last to be moved back, and the guard takes its place in between. The guard also stops an etcd that
// ignores the fence, except during the brief moment when neither file exists.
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
		if err := a.checkWaiter(); err != nil { // from here on no etcd can open the database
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

func reversed(moves []move) []move {
	back := make([]move, len(moves))
	for i, m := range moves {
		back[i] = move{m.In, m.To, m.From}
	}
	return back
}

// undo executes the plan backward, from wherever an earlier run has left it, and deletes Keelson's files.
func (a *adoption) undo(all plan) error {
	if err := a.FS.SyncDir(a.target.Member); err != nil { // the run that wrote the plan may have been killed
		return err
	}
	for _, moves := range [][]move{all.Next, all.Present} {
		if err := a.carryOut(reversed(moves)); err != nil {
			return err
		}
	}
	if a.target.Subdir(originalDir).HasDB(a.FS) { // a new database was created just after the guard was removed
		return a.newDatabaseError()
	}
	if err := a.removePlan(); err != nil {
		return err
	}
	return a.giveBack()
}

// giveBack deletes the files of a failed or undone run and allows etcd to start again. If only etcd's
// files remain, it also deletes the keyring, which nothing needs and whose key the next startup would
// otherwise require.
func (a *adoption) giveBack() error {
	if err := a.sweep(); err != nil || cutOff(a.FS, a.target) {
		return err
	}
	if a.To != "" {
		return a.unmarkTarget()
	}
	if Due(a.FS, a.target) {
		if err := a.FS.RemoveAll(path.Join(a.target.Member, keyring.FileName)); err != nil {
			return err
		}
	}
	return a.liftFence()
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
	if a.To != "" {
		return a.FS.RemoveAll(a.target.Member)
	}
	if decided, err := a.has(planFile(a.target)); err != nil || decided {
		return err
	}
	// A killed run may have deleted its plan without syncing. The plan must not outlive its files.
	if err := a.FS.SyncDir(a.target.Member); err != nil {
		return err
	}
	all := []error{a.removeDirs(adoptingDir), a.FS.RemoveAll(planFile(a.target) + tmpSuffix)}
	kept := a.target.Subdir(originalDir)
	revisions := path.Join(a.target.Member, revlog.DefaultDirName)
	for _, dir := range []string{kept.Checkpoints, kept.WAL, kept.Member, revisions} {
		if names, err := a.FS.List(dir); err == nil && len(names) == 0 {
			all = append(all, a.FS.Remove(dir))
		}
	}
	return errors.Join(all...)
}

// removeDirs removes the subdirectory with the given name from each of the member's directories.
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

// hasFile is like the has method, but reports false for a directory.
func (a *adoption) hasFile(name string) (bool, error) {
	info, err := a.FS.Stat(name)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && !info.IsDir, err
}
