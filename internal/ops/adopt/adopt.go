package adopt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/wal"
)

// Options configures Run and Undo.
type Options struct {
	FS vfs.FS
	// Keys returns the data keys for the adopted member. memberDir exists by the time Keys is called. If Keys
	// is nil or returns nil, the member's files are not encrypted.
	Keys   func(ctx context.Context, memberDir string) (*encryption.Keys, error)
	Clock  clock.Clock
	Logger *zap.Logger
	// Source is etcd's data directory.
	Source datadir.Dirs
	// To is an empty or missing directory for the adopted member; the original then stays where
	// it is. If To is empty, the member is adopted in place and the original is moved to a
	// subdirectory.
	To string
	// LockDB prevents etcd from opening its database; see etcddb.Lock. Patience is the timeout passed to
	// LockDB, which limits the wait for a running etcd. Zero means no limit.
	LockDB   func(name string, timeout time.Duration) (io.Closer, error)
	Patience time.Duration
	// Step reports the start of a long step that processes about the given number of bytes. The step
	// calls add as it makes progress, and end when it finishes.
	Step func(what string, bytes int64) (add func(bytes int), end func())
	// HoldSignals, if not nil, delays the signals that end the process until release is called, and
	// calls onSignal when one arrives. A signal cancels the copy, so that etcd can start again, but the
	// moves are always completed.
	HoldSignals func(onSignal func()) (release func())
}

// Adopted describes the adopted member.
type Adopted struct {
	Member    base.MemberID
	Cluster   base.ClusterID
	Term      uint64
	Revision  int64
	Compacted int64
	Original  datadir.Dirs // where etcd's files are now
}

// Subdirectories of each of the member's directories during an adoption.
const (
	adoptingDir = "adopting" // Keelson's files, before they are put in place or deleted
	originalDir = "etcd"     // the original of an adopted member
)

// Due reports whether Run must adopt the directory, either because it is an etcd data directory or
// because an adoption was interrupted while moving files. It returns false if etcd was started in a
// Keelson data directory, because only the operator knows which of the two data sets is current.
func Due(fsys vfs.FS, d datadir.Dirs) bool {
	return cutOff(fsys, d) || d.HasDB(fsys) && !d.HasCheckpoint(fsys)
}

// Interrupted reports whether an earlier Run or Undo left unfinished work. If so, etcd cannot use the
// directory until Run or Undo is called again.
func Interrupted(fsys vfs.FS, d datadir.Dirs) bool { return cutOff(fsys, d) || d.Fenced(fsys) }

func cutOff(fsys vfs.FS, d datadir.Dirs) bool { return exists(fsys, planFile(d)) }

// Original returns the directories in which an adopted member keeps etcd's original files. ok is false if
// those files were removed or never existed.
func Original(fsys vfs.FS, d datadir.Dirs) (kept datadir.Dirs, ok bool) {
	kept = d.Subdir(originalDir)
	return kept, exists(fsys, kept.Checkpoints) || exists(fsys, kept.WAL)
}

func exists(fsys vfs.FS, name string) bool {
	_, err := fsys.Stat(name)
	return err == nil
}

// adoption holds the state of a single call to Run or Undo.
type adoption struct {
	Options
	target   datadir.Dirs // the directories of the adopted member
	building datadir.Dirs // where the adopted member is built
	keys     *encryption.Keys
	watcher  etcddb.Watcher // watches etcd's database while it is locked; may be nil
}

// unlock loads the data keys. The target directory must exist.
func (a *adoption) unlock(ctx context.Context) (err error) {
	if a.Keys != nil {
		a.keys, err = a.Keys(ctx, a.target.Member)
	}
	return err
}

// Run adopts a member. It may also be called after an interrupted Run or Undo.
func Run(ctx context.Context, o Options) (Adopted, error) {
	a := &adoption{Options: o, target: o.Source}
	if o.To != "" {
		a.target = datadir.Of(o.To, "")
	}
	a.building = a.target.Subdir(adoptingDir)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	release := a.holdSignals(cancel)
	defer release()
	err := o.Source.CheckFinished(o.FS)
	if err != nil {
		return Adopted{}, err
	}
	if err := a.checkNotEncrypted(); err != nil {
		return Adopted{}, err
	}
	due := true
	if o.To == "" && Interrupted(o.FS, o.Source) {
		due, err = a.resumeRun(ctx)
	}
	if err == nil && due {
		err = a.run(ctx)
	}
	switch {
	case err == nil:
		return a.describe()
	case errors.Is(err, vfs.ErrNoSpace):
		err = fmt.Errorf(
			"%w: free some space, or write the adopted member to another disk with `etcdutl adopt %s --to DIR`",
			err,
			o.Source.Data,
		)
	case errors.Is(err, etcddb.ErrFormat):
		err = fmt.Errorf(
			"%w; check the disk; then remove this member from the cluster and add it again with an empty data directory, "+
				"or restore all members from a snapshot if it is the only one",
			err,
		)
	}
	return Adopted{}, err
}

// checkNotEncrypted returns an error if the source has etcd's files although it is fully encrypted. Anyone
// can forge those files, and an adoption would encrypt them with the member's data key and so make them
// authentic. For the same reason, the keyring of an adoption becomes strict only when the member runs.
func (a *adoption) checkNotEncrypted() error {
	from := a.Source
	entries, _ := keyring.Describe(a.FS, from.Member) // a.unlock reports a damaged keyring
	if !keyring.IsStrict(entries) || !from.HasDB(a.FS) && !cutOff(a.FS, from) {
		return nil
	}
	return fmt.Errorf("%s is fully encrypted, so the plaintext files of etcd in it may be forged: "+
		"find out who can write to the disk and replace this member; if you ran etcd here yourself, "+
		"move %s and any *.ckpt files in %s away", from.Data, path.Join(from.Member, keyring.FileName), from.Checkpoints)
}

// resumeRun completes the moves of an interrupted Run, or reverses the moves of an interrupted Undo. The
// due result is true if there were no such moves and the member has yet to be converted.
func (a *adoption) resumeRun(ctx context.Context) (due bool, err error) {
	switch {
	case cutOff(a.FS, a.target):
		err := a.resume(func(all plan) error {
			if err := a.checkUnchanged(all); err != nil {
				return err
			}
			if err := a.unlock(ctx); err != nil {
				return err
			}
			return a.finish(all)
		})
		return a.target.HasDB(a.FS), err
	case a.target.HasDB(a.FS) || !a.target.Subdir(originalDir).HasDB(a.FS):
		return true, nil
	}
	// The member is converted, and only the fence is left.
	locks, err := a.lockLog()
	if err != nil {
		return false, err
	}
	err = a.unlock(ctx)
	if err == nil {
		err = a.giveBack()
	}
	return false, errors.Join(err, locks.close())
}

func (a *adoption) run(ctx context.Context) error {
	if err := a.check(); err != nil {
		return err
	}
	locks, err := a.lock()
	if err != nil {
		return err
	}
	// The locks come first, so that the fence of a running member or another adoption is left alone.
	err = a.fence()
	if err == nil {
		err = a.build(ctx)
	}
	if err == nil {
		err = a.putInPlace()
	}
	if err == nil && a.To != "" {
		return errors.Join(a.unmarkTarget(), locks.close())
	}
	if err != nil && !errors.Is(err, errPlanLeft) {
		err = errors.Join(err, a.giveBack())
	}
	return errors.Join(err, locks.close())
}

// check validates the directories before any work is done.
func (a *adoption) check() error {
	from := a.Source
	switch {
	case cutOff(a.FS, from):
		return fmt.Errorf("an adoption of %s was cut off: finish it first with `etcdutl adopt %s`", from.Data, from.Data)
	case from.HasDB(a.FS):
	case from.HasCheckpoint(a.FS), from.Guarded(a.FS):
		return fmt.Errorf("%s is a data directory of Keelson already", from.Data)
	default:
		_, err := a.FS.Stat(from.DB())
		return fmt.Errorf("%s is no data directory of etcd: %w", from.Data, err)
	}
	if err := a.checkLog(); err != nil {
		return err
	}
	if a.To != "" {
		if exists(a.FS, a.target.AdoptingMark()) { // left by an interrupted Run, and never used
			return nil
		}
		names, err := a.FS.List(a.To)
		if err != nil && !errors.Is(err, fs.ErrNotExist) || len(names) > 0 {
			return fmt.Errorf("data-dir %q not empty or could not be read", a.To)
		}
		return nil
	}
	for _, p := range places {
		dir := p.of(from.Subdir(originalDir))
		if names, err := a.FS.List(dir); err == nil && len(names) > 0 {
			return fmt.Errorf("%s exists: move it away, it is where the original goes", dir)
		}
	}
	return nil
}

// checkLog returns an error if the raft log that belongs to etcd's database is missing.
func (a *adoption) checkLog() error {
	from := a.Source
	if wal.Exist(a.FS, from.WAL) {
		return nil
	}
	return fmt.Errorf("there is a database of etcd in %s, but no raft log in %s: say with --wal-dir where it is, "+
		"or, if this etcd has never served, move %s away to start empty", from.Checkpoints, from.WAL, from.Member)
}

type closers []io.Closer

func (c closers) close() error {
	var all []error
	for _, l := range c {
		all = append(all, l.Close())
	}
	return errors.Join(all...)
}

// lock takes the locks that a running etcd would hold. The database lock is shared, so it is the
// raft log locks that exclude a second adoption.
func (a *adoption) lock() (closers, error) {
	l, err := a.LockDB(a.Source.DB(), a.Patience)
	switch {
	case errors.Is(err, etcddb.ErrBusy):
		return nil, a.busy(err)
	case err != nil:
		// Package etcddb describes damage better than bbolt does.
		f, wrong := etcddb.Read(a.FS, a.Source.DB())
		if wrong == nil {
			wrong = errors.Join(err, f.Close())
		}
		return nil, wrong
	}
	a.watcher, _ = l.(etcddb.Watcher)
	log, err := a.lockLog()
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return append(log, l), nil
}

// lockLog takes the locks that a running member, of etcd or Keelson, has on its raft log.
func (a *adoption) lockLog() (locks closers, err error) {
	infos, err := wal.Segments(a.FS, a.Source.WAL)
	if err != nil {
		return nil, err
	}
	for _, info := range infos {
		f, err := a.FS.OpenReadWrite(path.Join(a.Source.WAL, info.Name))
		if err == nil {
			locks = append(locks, f)
			err = f.TryLock()
		}
		if errors.Is(err, vfs.ErrLocked) {
			err = a.busy(err)
		}
		if err != nil {
			return nil, errors.Join(err, locks.close())
		}
	}
	return locks, nil
}

func (a *adoption) busy(err error) error {
	return fmt.Errorf("%s is in use by a running member: stop it first: %w", a.Source.Data, err)
}

// Undo returns the directory of an adopted member to etcd. It may also be called after an interrupted Run or
// Undo. If it returns nil, etcd can start with all its data. It fails if the member has voted or appended
// entries since the adoption, because etcd's files do not record those changes.
func Undo(o Options) (err error) {
	a := &adoption{Options: o, target: o.Source, building: o.Source.Subdir(adoptingDir)}
	release := a.holdSignals(func() {})
	defer release()
	kept := o.Source.Subdir(originalDir)
	hasDB, hasOriginal := o.Source.HasDB(o.FS), kept.HasDB(o.FS)
	switch {
	case !hasDB && !hasOriginal:
		return fmt.Errorf("%s holds no files of an etcd that was adopted", o.Source.Data)
	case cutOff(o.FS, o.Source):
		return a.resume(func(all plan) error {
			if err := a.checkLogUnused(all); err != nil {
				return err
			}
			return a.undo(all)
		})
	case hasDB && (hasOriginal || o.Source.HasCheckpoint(o.FS) && !o.Source.Fenced(o.FS)):
		return fmt.Errorf("data directory %s is Keelson's, but another program, such as etcd, created %s in it: "+
			"move that file away first", o.Source.Data, o.Source.DB())
	case hasDB: // etcd's files are in place, and at most the cleanup is left
		return a.discardPlan()
	case !wal.Exist(o.FS, kept.WAL):
		return fmt.Errorf("etcd's raft log is not in %s: use the --wal-dir that the member was adopted with", kept.WAL)
	}
	locks, err := a.lockLog()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, locks.close()) }()
	if err := a.compareLogs(); err != nil {
		return err
	}
	if err := a.sweep(); err != nil {
		return err
	}
	return a.putBack()
}

// describe reads the result from the files of the new member.
func (a *adoption) describe() (Adopted, error) {
	sum, err := wal.Verify(a.FS, a.target.WAL, nil)
	if err != nil {
		return Adopted{}, err
	}
	got := Adopted{Term: sum.HardState.GetTerm(), Revision: 1, Compacted: checkpoint.NeverCompacted, Original: a.Source}
	if a.To == "" {
		got.Original = a.Source.Subdir(originalDir)
	}
	if got.Member, got.Cluster, err = wal.ParseMetadata(sum.Metadata); err != nil {
		return Adopted{}, err
	}
	if indexes, err := checkpoint.List(a.FS, a.target.Checkpoints); err != nil || len(indexes) == 0 {
		return got, err
	}
	ck, _, err := checkpoint.Load(encryption.FS{FS: a.FS, Keys: a.keys}, a.target.Checkpoints, a.Logger)
	if err != nil {
		return Adopted{}, err
	}
	got.Revision, got.Compacted = ck.Revision, max(ck.CompactRev, ck.ScheduledCompact)
	return got, nil
}
