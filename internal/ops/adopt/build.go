package adopt

import (
	"context"
	"errors"
	"path"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/wal"
)

// build creates the member in subdirectories of the original's directories.
func (a *adoption) build(ctx context.Context) (err error) {
	if err := a.sweep(); err != nil { // left by an interrupted Run
		return err
	}
	o, err := a.read()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, o.close()) }()
	dirs := []string{a.building.Member, a.building.Checkpoints, a.building.WAL}
	if a.To != "" {
		if err := a.markTarget(); err != nil {
			return err
		}
		dirs = append([]string{a.target.Member, a.target.Checkpoints, a.target.WAL}, dirs...)
	}
	for _, dir := range dirs {
		if err := a.makeDir(dir); err != nil {
			return err
		}
	}
	if a.To != "" { // for an in-place adoption, the guard is created when etcd's database is moved away
		if err := a.target.Guard(a.FS); err != nil {
			return err
		}
	}
	if a.To != "" && !a.Source.WALInside() {
		if err := vfs.WriteFile(a.FS, a.target.CopyMark(), nil); err != nil { // its directory is synced with the moves
			return err
		}
	}
	if err := a.unlock(ctx); err != nil {
		return err
	}
	if err := a.checkSpace(o); err != nil {
		return err
	}
	if err := a.buildState(ctx, o); err != nil {
		return err
	}
	if err := a.copyLog(ctx, o); err != nil {
		return err
	}
	// Open the raft log as startup does, to verify that the log matches the state. If entries
	// between them are missing, Open writes a snapshot record.
	w, replay, err := wal.Open(wal.Options{FS: a.FS, Keys: a.keys, Dir: a.building.WAL, Clock: a.Clock}, o.applied)
	if err != nil {
		return err
	}
	return errors.Join(a.markLog(w, max(o.applied.Index, base.Index(replay.HardState.GetCommit()))), w.Close())
}

// markTarget creates the directory a.To, with a marker file that keeps Keelson from starting there.
func (a *adoption) markTarget() error {
	if err := a.FS.MkdirAll(a.To); err != nil {
		return err
	}
	if err := vfs.WriteFile(a.FS, a.target.AdoptingMark(), nil); err != nil {
		return err
	}
	return errors.Join(a.FS.SyncDir(a.To), vfs.SyncParents(a.FS, path.Clean(a.To)))
}

// unmarkTarget removes the marker file once the member in a.To is complete or has been deleted.
func (a *adoption) unmarkTarget() error {
	if !exists(a.FS, a.target.AdoptingMark()) {
		return nil
	}
	if err := a.FS.SyncDir(a.To); err != nil {
		return err
	}
	return errors.Join(a.FS.Remove(a.target.AdoptingMark()), a.FS.SyncDir(a.To))
}

// markLog writes the mark that identifies the new raft log. etcd's own log and copies of that log still
// exist, and the member must not use any of them when it first starts.
func (a *adoption) markLog(w *wal.WAL, committed base.Index) error {
	m, ok := w.Mark(committed)
	if !ok {
		return nil // the state is newer than the log
	}
	if err := wal.WriteMark(a.FS, path.Join(a.building.Checkpoints, wal.MarkName), m, true); err != nil {
		return err
	}
	return a.FS.SyncDir(a.building.Checkpoints)
}

// buildState converts etcd's database. A member that has applied nothing has no state to convert,
// because all its entries are still in the log.
func (a *adoption) buildState(ctx context.Context, o *original) error {
	if o.applied.Index == 0 {
		empty := true
		err := o.db.Records(func(base.Revision, bool, []byte) bool { empty = false; return false })
		if err == nil && !empty {
			err = errors.New("the database holds keys but does not record the last applied raft index")
		}
		return err
	}
	info, err := a.FS.Stat(o.dbName)
	if err != nil {
		return err
	}
	add, end := a.Step("database", info.Size)
	defer end()
	in, err := transfer.Import(
		ctx,
		transfer.Options{FS: a.FS, Keys: a.keys, StateDir: a.building.Member, Clock: a.Clock, Logger: a.Logger},
		&o.db.Content,
		transfer.Edit{Term: o.applied.Term, Conf: o.conf},
		add,
	)
	if err != nil {
		return err
	}
	return errors.Join(in.Log.Close(), in.Commit(a.building.Checkpoints))
}

// copyLog copies the raft log: term, vote, commit and every entry, including uncommitted ones,
// which the leader may count on. It leaves out old segments and a torn write at the end.
func (a *adoption) copyLog(ctx context.Context, o *original) error {
	segments := o.segments()
	var all int64
	for _, info := range segments {
		all += info.Bytes
	}
	add, end := a.Step("raft log", all)
	defer end()
	if o.log.Torn != "" {
		a.Logger.Warn("left an unfinished write at the end of the raft log behind", zap.String("reason", o.log.Torn))
	}
	return wal.Copy(ctx, wal.Options{FS: a.FS, Keys: a.keys, Dir: a.building.WAL, Clock: a.Clock}, o.WAL, segments, add)
}
