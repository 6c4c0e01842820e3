package adopt

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"path"
	"slices"
	"strings"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/wal"
)

// resume deals with the plan of an interrupted Run or Undo. If all of etcd's files are in place, it
// discards the plan, because etcd may have run since. Otherwise it calls proceed with etcd fenced out.
func (a *adoption) resume(proceed func(plan) error) error {
	hasDB, err1 := a.hasFile(a.target.DB())
	moved, err2 := a.hasFile(a.target.Subdir(originalDir).DB())
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	if hasDB && moved {
		return a.newDatabaseError()
	}
	if hasDB { // the database is the first file to leave and the last to return
		return a.discardPlan()
	}
	// An etcd that was waiting for the lock when the last run was killed may be running now. Other
	// errors are ignored, so that a damaged database can still be put back.
	lock, err := a.LockDB(a.target.Subdir(originalDir).DB(), a.Patience)
	if errors.Is(err, etcddb.ErrBusy) {
		return a.busy(err)
	}
	if err == nil {
		defer lock.Close()
	}
	return a.withPlan(func(all plan) error {
		if err := a.target.Fence(a.FS); err != nil { // someone may have removed it
			return err
		}
		return proceed(all)
	})
}

func (a *adoption) newDatabaseError() error {
	return fmt.Errorf("etcd was started while the files of %s were being moved, and created a new database, %s; "+
		"the member's own database is %s: stop etcd, move the new database out of the data directory, "+
		"and run `etcdutl adopt --undo %[1]s`",
		a.target.Data, a.target.DB(), a.target.Subdir(originalDir).DB())
}

// discardPlan deletes the plan and the new member. All of etcd's files are in place.
func (a *adoption) discardPlan() (err error) {
	if err := a.checkLog(); err != nil {
		return err
	}
	locks, err := a.lockLog()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, locks.close()) }()
	if err := a.FS.SyncDir(a.target.Checkpoints); err != nil { // the database may just have returned
		return err
	}
	if err := a.removePlan(); err != nil {
		return err
	}
	return a.giveBack()
}

// withPlan locks and reads the plan, checks that its files exist, and calls use.
func (a *adoption) withPlan(use func(plan) error) (err error) {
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
	// An etcd that got past the fence deletes its spare log file, which holds no data.
	all.Present = slices.DeleteFunc(all.Present, func(m move) bool {
		found, err := a.locateFile(m)
		return strings.HasSuffix(m.From, tmpSuffix) && err == nil && found == ""
	})
	if err := a.checkDisks(all); err != nil {
		return err
	}
	return use(all)
}

// checkDisks checks that the same disks are mounted as in the interrupted run.
func (a *adoption) checkDisks(all plan) error {
	for _, m := range slices.Concat(all.Present, all.Next) {
		found, err := a.locateFile(m)
		if err != nil {
			return err
		}
		if found == "" {
			return fmt.Errorf("the adoption of %s was cut off, and %s is not in %s as it was then: "+
				"mount the same disks, and use the --wal-dir of that time", a.target.Data, m.From, m.In.of(a.target))
		}
	}
	return nil
}

// locateFile returns the move's destination path if that exists, otherwise its source path if that exists,
// and otherwise "".
func (a *adoption) locateFile(m move) (string, error) {
	for _, name := range []string{m.To, m.From} {
		name = path.Join(m.In.of(a.target), name)
		if ok, err := a.has(name); ok || err != nil {
			return name, err
		}
	}
	return "", nil
}

// dbHeadBytes covers both meta pages of a bbolt file at the largest page size.
const dbHeadBytes = 128 << 10

// fingerprint returns a checksum of the parts of etcd's files that every write changes: the meta
// pages of the database and the last segment of the raft log. It works both before and after the moves.
func (a *adoption) fingerprint(original []move) (uint32, error) {
	var db, tail move
	for _, m := range original {
		switch {
		case path.Join(m.In.of(a.target), m.From) == a.target.DB():
			db = m
		case m.In == inWAL && strings.HasSuffix(m.From, ".wal") && m.From > tail.From:
			tail = m
		}
	}
	if len(original) == 0 { // the member is adopted to another directory
		return 0, nil
	}
	sum := crc32.NewIEEE()
	err := errors.Join(a.copyHead(sum, db, dbHeadBytes), a.copyHead(sum, tail, math.MaxInt64))
	return sum.Sum32(), err
}

// copyHead writes up to limit bytes from the start of a move's file to w.
func (a *adoption) copyHead(w io.Writer, m move, limit int64) error {
	name, err := a.locateFile(m)
	if err != nil {
		return err
	}
	f, err := a.FS.Open(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, io.NewSectionReader(f, 0, limit))
	return errors.Join(err, f.Close())
}

// checkUnchanged returns an error if etcd's files are not the ones that the new member was built from.
func (a *adoption) checkUnchanged(all plan) error {
	sum, err := a.fingerprint(all.Present)
	if err != nil || sum == all.Fingerprint {
		return err
	}
	return fmt.Errorf("etcd's files in %s have changed since they were converted, so the converted data is out of date: "+
		"run `etcdutl adopt --undo %[1]s` to put them back, and then start etcd or Keelson", a.target.Data)
}

// checkLogUnused returns an error if an etcd has appended to Keelson's raft log, which an undo deletes.
// etcd can only do so once the log is in place, and in doing so it also changes its own database.
func (a *adoption) checkLogUnused(all plan) error {
	for _, m := range all.Next {
		if m.In == inWAL && strings.HasSuffix(m.From, ".wal") && exists(a.FS, path.Join(a.target.WAL, m.From)) {
			return nil
		}
	}
	sum, err := a.fingerprint(all.Present)
	if err != nil || sum == all.Fingerprint {
		return err
	}
	return a.compareLogs()
}

// compareLogs returns an error if the raft log in place has entries or a vote that the original lacks.
func (a *adoption) compareLogs() error {
	then, err1 := wal.Verify(a.FS, a.target.Subdir(originalDir).WAL, nil)
	now, err2 := wal.Verify(a.FS, a.target.WAL, nil)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	was, is := then.HardState, now.HardState
	if then.LastIndex != now.LastIndex || was.GetTerm() != is.GetTerm() || was.GetVote() != is.GetVote() {
		return fmt.Errorf("the member in %s has run since it was adopted, and etcd's files do not know what it has "+
			"promised: go back with a snapshot, or replace the member", a.target.Data)
	}
	return nil
}
