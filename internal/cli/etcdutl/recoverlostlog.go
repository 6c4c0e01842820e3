package etcdutl

import (
	"errors"
	"fmt"
	"strings"

	"keelson/internal/base"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

// missingLog begins the errors about a missing raft log. A log that is merely elsewhere is the more likely cause,
// and going on without it would lose writes needlessly.
func missingLog(p datadir.Dirs) string {
	return fmt.Sprintf("there is no raft log in %s; if it still exists, mount its disk and name it with --wal-dir", p.WAL)
}

// checkLog returns an error if --member is given needlessly, or if an etcd data directory has no raft log.
func (r *recovering) checkLog(p datadir.Dirs) error {
	hasLog := wal.Exist(r.FS, p.WAL)
	switch {
	case hasLog && r.member != "":
		return fmt.Errorf("the raft log in %s identifies the member; leave out --member", p.WAL)
	case !hasLog && p.HasDB(r.FS) && !p.HasCheckpoint(r.FS):
		return fmt.Errorf("%s. If it is lost, restore etcd's database, which may lack the latest writes:\n"+
			"  etcdutl snapshot restore %s --skip-hash-check --data-dir NEW-DIR", missingLog(p), shellLine([]string{p.DB()}))
	}
	return nil
}

// namedMember returns the member that --member names, or 0 if the directory has a raft log. A checkpoint lists the
// members but does not say which of them wrote it.
func (r *recovering) namedMember(src lostquorum.Source) (base.MemberID, error) {
	if wal.Exist(r.FS, src.Dirs.WAL) {
		return 0, nil
	}
	if !src.Dirs.HasCheckpoint(r.FS) {
		return 0, r.noDataError(src.Dirs)
	}
	members, err := lostquorum.Members(src)
	if err != nil {
		return 0, fmt.Errorf("%s. The checkpoints cannot be used without it: %w", missingLog(src.Dirs), err)
	}
	var all []string
	var matches []base.MemberID
	for _, m := range members {
		if r.member == m.ID.String() { // An ID takes precedence over a name, as in etcdctl.
			return m.ID, nil
		}
		all = append(all, fmt.Sprintf("%s (%s)", nameOf(m), m.ID))
		if r.member == nameOf(m) {
			matches = append(matches, m.ID)
		}
	}
	list := strings.Join(all, ", ")
	switch {
	case r.member == "":
		return 0, fmt.Errorf("%s. If it is lost, the last checkpoint can be used alone, without the writes that came "+
			"after it: pass --member with the name or ID of the member that owned %s, which is one of %s",
			missingLog(src.Dirs), src.Dirs.Data, list)
	case len(matches) != 1:
		return 0, fmt.Errorf("--member %q does not identify one member; the last checkpoint lists %s", r.member, list)
	}
	return matches[0], nil
}

// noDataError returns the error for a directory that has neither a raft log nor a checkpoint.
func (r *recovering) noDataError(p datadir.Dirs) error {
	if _, err := r.FS.Stat(p.Member); err != nil {
		return fmt.Errorf("%s has no data and %s has no raft log: %w", p.Data, p.WAL, err)
	}
	return fmt.Errorf("%s. This member has no checkpoint, so it has no data without its log. If the log is lost, "+
		"recover from the other members or from a backup, and move %s away so that this member can join again",
		missingLog(p), p.Member)
}

// explainMismatch adds the next steps to an error about data and a raft log that do not belong together. The steps
// use the member's real directories, because `recover apply` must replace the files that the member starts with.
func explainMismatch(err error) error {
	mismatch, ok := errors.AsType[*lostquorum.MismatchError](err)
	if !ok {
		return err
	}
	p := mismatch.Dirs
	data, args := p.Member+" (except wal)", []string{p.Data}
	if !p.WALInside() {
		data, args = p.Member, append(args, "--wal-dir", p.WAL)
	}
	report := "etcdutl recover report " + shellLine(args)
	return fmt.Errorf("%w. Check that the right disks are mounted. If the matching disk is gone, keep one of the two:\n"+
		"  the data:      move %s/*.wal to another directory, then run %s --member NAME\n"+
		"  the raft log:  move %s to another directory, then run %s", err, p.WAL, report, data, report)
}

// dirArguments returns the arguments with which another subcommand reads the same directory.
func (r *recovering) dirArguments(dir string) string {
	args := []string{dir}
	if r.walDir != "" {
		args = append(args, "--wal-dir", r.walDir)
	}
	if r.member != "" {
		args = append(args, "--member", r.member)
	}
	return shellLine(args)
}
