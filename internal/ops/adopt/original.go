package adopt

import (
	"errors"
	"fmt"
	"path"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/wal"
)

// original is the etcd member to adopt.
type original struct {
	datadir.Dirs
	*history
	db     *etcddb.File
	dbName string
	// applied is the position of the database in the raft log. An index of 0 means that the member
	// has not applied anything yet.
	applied wal.Position
	conf    *raftpb.ConfState // raft's configuration at applied; nil if the log does not have it
}

func (o *original) close() error { return o.db.Close() }

// read reads etcd's files without changing them. It reads the raft log to its end, or up to a write
// that was torn by a crash. If etcd received a database from the leader but had not yet renamed it,
// read uses that database.
func (a *adoption) read() (*original, error) {
	o := &original{Dirs: a.Source, dbName: a.Source.DB()}
	var err error
	if o.db, err = etcddb.Read(a.FS, o.dbName); err != nil {
		return nil, err
	}
	if err := a.locate(o); err != nil {
		return nil, errors.Join(err, o.close())
	}
	return o, nil
}

// locate reads the raft log and finds the database's position and members in it.
func (a *adoption) locate(o *original) (err error) {
	var logged wal.Position // the position of the last entry that the database has applied
	o.history, err = readHistory(a.FS, o.Dirs, func(e *raftpb.Entry) {
		if e.GetIndex() == uint64(o.db.Applied) {
			logged = wal.Position{Index: o.db.Applied, Term: base.Term(e.GetTerm())}
		}
	})
	if err != nil {
		return err
	}
	if err := o.checkVersion(); err != nil {
		return err
	}
	if err := a.useReceived(o); err != nil {
		return err
	}
	o.applied = wal.Position{Index: o.db.Applied, Term: o.db.AppliedTerm}
	for _, s := range o.log.Snapshots {
		if s.Index == o.applied.Index {
			// A restore with etcd 3.4 leaves the term of the old cluster in the database.
			o.applied.Term = s.Term
		}
	}
	if o.applied.Term == 0 && logged.Index == o.applied.Index { // databases before 3.5.0 do not store the term
		o.applied.Term = logged.Term
	}
	if err := o.resolveMembers(); err != nil {
		return err
	}
	if o.hasV2Keys {
		a.Logger.Warn(transfer.V2KeysWarning)
	}
	return o.check()
}

// useReceived switches to the database that etcd received with the last snapshot in the log, if the
// current database is older. That happens when etcd stopped before renaming the received file.
func (a *adoption) useReceived(o *original) error {
	if len(o.log.Snapshots) == 0 {
		return nil
	}
	last := o.log.Snapshots[len(o.log.Snapshots)-1]
	if last.Index <= o.db.Applied {
		return nil
	}
	name := path.Join(o.Checkpoints, fmt.Sprintf("%016x.snap.db", uint64(last.Index)))
	f, err := etcddb.Read(a.FS, name)
	if err != nil {
		return fmt.Errorf(
			"the database is at entry %d and the raft log continues from a snapshot at %d, which cannot be read: %w",
			o.db.Applied,
			last.Index,
			err,
		)
	}
	a.Logger.Warn("using a snapshot that etcd received from the leader but never installed", zap.String("path", name))
	old := o.db
	o.db, o.dbName = f, name
	if f.Applied < last.Index {
		err = fmt.Errorf("%s is at entry %d, expected %d", name, f.Applied, last.Index)
	}
	return errors.Join(err, old.Close())
}

func (o *original) check() error {
	if err := o.db.CheckVersions(config.Version); err != nil {
		return err
	}
	switch {
	case o.applied.Index > 0 && o.applied.Term == 0:
		return fmt.Errorf(
			"nothing says in which term entry %d was made: start and stop it with etcd 3.5 once",
			o.applied.Index,
		)
	case o.applied.Index > 0 && len(o.db.Members) == 0:
		return errors.New("the database holds no members: start and stop it with etcd 3.5 once")
	}
	return nil
}

// catchUpEntries is the number of already applied entries that are kept for lagging members, as a
// running member does.
const catchUpEntries = 5000

// segments returns the raft log segments to copy: the segments that hold the last catchUpEntries applied
// entries, and all later segments. The size of the final segment is cut to the end of its last record.
func (o *original) segments() []wal.SegmentInfo {
	from := o.applied.Index - min(o.applied.Index, catchUpEntries)
	all := append([]wal.SegmentInfo(nil), o.log.Segments...)
	for len(all) > 1 && all[1].First <= from {
		all = all[1:]
	}
	all[len(all)-1].Bytes = o.log.EndOffset
	return all
}
