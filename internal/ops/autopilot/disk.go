package autopilot

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/wal"
)

const (
	recordName     = "autopilot"
	lockName       = "LOCK"
	stampLayout    = "20060102T150405Z"
	maxRecordBytes = 64 << 10

	// At most maxDamagedPerDay damaged raft logs are replaced within a day, because a disk that keeps damaging files
	// needs a person.
	maxDamagedPerDay = 2
)

// record is the content of member/autopilot. It moves with the member's files.
type record struct {
	// Closed is set until the member has seen its cluster open.
	Closed bool `json:"closed,omitempty"`
	// Former is the cluster from which the member's cluster was recovered.
	Former base.ClusterID `json:"former,omitzero"`
	// Ancestors is Identity.Ancestors.
	Ancestors []base.GenerationID `json:"ancestors,omitempty"`
	// Member and Cluster identify the member if its raft log is lost.
	Member  base.MemberID  `json:"member,omitzero"`
	Cluster base.ClusterID `json:"cluster,omitzero"`
	// Replaced says how the member has learned that its cluster was replaced. It does not start while that is set.
	Replaced string `json:"replaced,omitempty"`
	// Address is the listed URL at which the member last found itself.
	Address string `json:"address,omitempty"`
}

// disk is the data directory of a member that is not running. Every change is either one rename, or is made in
// steps that the resume method completes after a crash.
type disk struct {
	fs   vfs.FS
	dirs datadir.Dirs
}

// building returns the directories in which the first member of a new cluster is built.
func (d disk) building() datadir.Dirs { return d.dirs.WithSuffix(datadir.FoundingSuffix) }

func (d disk) uploadFile() string { return path.Join(d.dirs.Data, datadir.UploadName) }

// list is like FS.List, but returns no names if the directory does not exist.
func (d disk) list(dir string) ([]string, error) {
	names, err := d.fs.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return names, err
}

// isEmpty reports whether the directories certainly hold no data. It knows the few files that exist before a raft log
// does, and takes everything else for data.
func (d disk) isEmpty() (bool, error) {
	if err := d.dirs.CheckFinished(d.fs); err != nil {
		return false, err
	}
	hasState, err := d.hasState()
	return !hasState && err == nil, err
}

// contains reports whether a directory has an entry that matches.
func (d disk) contains(dir string, match func(name string) bool) (bool, error) {
	names, err := d.list(dir)
	return slices.ContainsFunc(names, match), err
}

// hasState reports whether the member's directory holds data.
func (d disk) hasState() (bool, error) {
	if d.dirs.Fenced(d.fs) {
		return true, nil
	}
	harmless := []string{lockName, recordName, keyring.FileName, datadir.SeriesName, "snap", "wal"}
	isOther := func(name string) bool { return !slices.Contains(harmless, strings.TrimSuffix(name, ".tmp")) }
	isNotGuard := func(name string) bool { return name != path.Base(d.dirs.DB()) || !d.dirs.Guarded(d.fs) }
	for _, check := range []struct {
		dir    string
		isData func(name string) bool
	}{
		{d.dirs.Member, isOther},
		{d.dirs.Checkpoints, isNotGuard},
		{d.dirs.WAL, isRaftLogFile},
	} {
		found, err := d.contains(check.dir, check.isData)
		if err != nil || found {
			return found, err
		}
	}
	return false, nil
}

func isRaftLogFile(name string) bool {
	return strings.Contains(name, ".wal") && !strings.HasSuffix(name, ".tmp")
}

// isBlank reports whether the member has an ID but has never stored an entry or a snapshot.
func (d disk) isBlank() bool {
	log, err := wal.Verify(d.fs, d.dirs.WAL, nil)
	if err != nil || len(log.Metadata) == 0 || log.LastIndex != 0 || d.dirs.HasDB(d.fs) {
		return false
	}
	applied, err := checkpoint.List(d.fs, d.dirs.Checkpoints)
	return err == nil && !slices.ContainsFunc(applied, func(index base.Index) bool { return index > 0 })
}

// identity returns what the raft log, or else the record, says about a member that cannot start. The result is zero if
// they say nothing.
func (d disk) identity() Identity {
	log, _ := wal.Verify(d.fs, d.dirs.WAL, nil) // The metadata comes first, so it survives most damage.
	member, cluster, err := wal.ParseMetadata(log.Metadata)
	if err != nil || len(log.Metadata) == 0 {
		rec, _ := d.read(d.dirs.Member)
		id := Identity{Member: rec.Member, Cluster: rec.Cluster}
		id.Lineage.ID = d.mark().Generation
		return id
	}
	// Whatever else cannot be read stays unknown.
	origin, _ := wal.ParseOrigin(log.Metadata)
	first, _ := wal.ParseFirstRevision(log.Metadata)
	id := Identity{Member: member, Cluster: cluster, FirstRevision: first, Origin: origin.Digest}
	id.Lineage.ID = d.mark().Generation
	return id
}

// checkRaftLog returns an error if a member that has data has no raft log. That is what remains if --wal-dir is dropped
// and the log is not moved, so the files must stay where they are until a person has looked at them.
func (d disk) checkRaftLog() error {
	hasLog, err := d.contains(d.dirs.WAL, isRaftLogFile)
	if err != nil || hasLog || d.dirs.Fenced(d.fs) { // The member completes an interrupted conversion by itself.
		return err
	}
	return fmt.Errorf("it has data, but no raft log. If the member has run with --wal-dir, stop it, move the *.wal "+
		"files from there to %s, and start it again. If the log is lost and the cluster has a leader, "+
		"move %s away; without a leader, first see what etcdutl recover --member can save", d.dirs.WAL, d.dirs.Member)
}

func (d disk) mark() wal.Mark {
	mark, _ := wal.ReadMark(d.fs, path.Join(d.dirs.Checkpoints, wal.MarkName)) // A damaged mark says nothing.
	return mark
}

// load returns the record of a member that has data. A member without one has run without autopilot, so its cluster
// is open, unless etcdutl has just created it.
func (d disk) load() (record, error) {
	rec, err := d.read(d.dirs.Member)
	switch {
	case err == nil:
		return rec, nil
	case !errors.Is(err, fs.ErrNotExist):
		return record{Closed: true}, nil // It opens again as soon as a peer says so, or all peers are voters.
	case d.mark().Term != 1 || d.identity().Origin == "":
		return record{}, nil
	}
	rec = record{Closed: true}
	return rec, d.save(d.dirs.Member, rec)
}

func (d disk) read(member string) (rec record, err error) {
	b, err := vfs.ReadFile(d.fs, path.Join(member, recordName), maxRecordBytes)
	if err == nil {
		err = json.Unmarshal(b, &rec)
	}
	return rec, err
}

func isAside(name string) bool {
	return strings.HasPrefix(name, datadir.AsidePrefix) || strings.HasPrefix(name, datadir.ReplacedPrefix)
}

// save durably replaces the record in a member's directory, which must exist.
func (d disk) save(member string, rec record) error {
	b, err := json.Marshal(rec)
	if err != nil {
		return err
	}
	name := path.Join(member, recordName)
	if err := vfs.WriteFile(d.fs, name+".tmp", append(b, '\n')); err != nil {
		return err
	}
	return vfs.Move(d.fs, name+".tmp", name)
}

// prepare stores the record of a member that is about to create its raft log.
func (d disk) prepare(rec record) error {
	if err := d.makeDir(d.dirs.Member); err != nil {
		return err
	}
	return d.save(d.dirs.Member, rec)
}

// probe checks that the data directory can be written, and creates it if necessary.
func (d disk) probe() error {
	if err := d.makeDir(d.dirs.Data); err != nil {
		return err
	}
	name := path.Join(d.dirs.Data, "member.probe")
	f, err := d.fs.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), d.fs.Remove(name))
}

func (d disk) makeDir(dir string) error {
	if err := d.fs.MkdirAll(dir); err != nil {
		return err
	}
	return vfs.SyncParents(d.fs, dir)
}

// kept returns the directories with files that were set aside. Errors are left for isEmpty to report.
func (d disk) kept() []string {
	names, _ := d.list(d.dirs.Data)
	var dirs []string
	for _, name := range names {
		if isAside(name) && len(dirs) < maxListed {
			dirs = append(dirs, path.Join(d.dirs.Data, name))
		}
	}
	return dirs
}

// checkDamageLimit returns an error if too many damaged directories were set aside within the last day.
func (d disk) checkDamageLimit(now time.Time) error {
	recent := 0
	for _, dir := range d.dirs.Replaced(d.fs) {
		stamp, _, _ := strings.Cut(strings.TrimPrefix(path.Base(dir), datadir.ReplacedPrefix), "-")
		at, err := time.Parse(stampLayout, stamp)
		if err == nil && now.Sub(at) < 24*time.Hour {
			recent++
		}
	}
	if recent >= maxDamagedPerDay {
		return fmt.Errorf("damaged files were already replaced %d times within a day; replace the disk", recent)
	}
	return nil
}

// setAside renames the member's directory, and returns where the files are now. It returns "" if they held nothing.
//
// Only an operator deletes these copies. A cluster that has gone on without a member usually has all of that member's
// writes, but not if most of its disks were rolled back, and nothing here can tell the two cases apart.
func (d disk) setAside(why departure, now time.Time) (string, error) {
	lock, err := d.fs.Lock(path.Join(d.dirs.Member, lockName))
	if err != nil {
		return "", err
	}
	if err := lock.Close(); err != nil { // Windows cannot rename a directory with an open file.
		return "", err
	}
	prefix := datadir.AsidePrefix
	if why.damaged {
		prefix = datadir.ReplacedPrefix
	}
	names, err := d.list(d.dirs.Data)
	if err != nil {
		return "", err
	}
	first := prefix + now.UTC().Format(stampLayout)
	name := first
	for n := 2; slices.Contains(names, name); n++ { // The clock may have been set back.
		name = fmt.Sprintf("%s-%d", first, n)
	}
	blank := !why.damaged && d.isBlank()
	dir := path.Join(d.dirs.Data, name)
	if err := vfs.Move(d.fs, d.dirs.Member, dir); err != nil {
		return "", err
	}
	if blank {
		return "", d.fs.RemoveAll(dir)
	}
	return dir, nil
}

// discardBuilding removes a member that was not completely built.
func (d disk) discardBuilding() error { return d.fs.RemoveAll(d.building().Member) }

// install puts a completely built member in the place of the current files. Storing its record is the point of no
// return: without that, a crash between the two renames would leave a directory that looks empty.
func (d disk) install(rec record, now time.Time) error {
	b := d.building()
	if err := vfs.SyncParents(d.fs, b.WAL); err != nil {
		return err
	}
	if err := d.save(b.Member, rec); err != nil {
		return err
	}
	return d.resume(now)
}

// resume completes an interrupted install, and otherwise removes the remains of an interrupted build.
func (d disk) resume(now time.Time) error {
	b := d.building()
	_, err := d.read(b.Member)
	if errors.Is(err, fs.ErrNotExist) {
		return d.discardBuilding()
	}
	if err != nil {
		return err
	}
	// The process may have been killed before its last step was durable, and the next steps depend on that one.
	if err := errors.Join(d.fs.SyncDir(b.Member), d.fs.SyncDir(d.dirs.Data)); err != nil {
		return err
	}
	if err := d.clear(now); err != nil {
		return err
	}
	return vfs.Move(d.fs, b.Member, d.dirs.Member)
}

// clear makes way for a new member's directory.
func (d disk) clear(now time.Time) error {
	_, err := d.fs.Stat(d.dirs.Member)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	empty, err := d.isEmpty()
	switch {
	case err != nil:
		return err
	case empty:
		return errors.Join(d.fs.RemoveAll(d.dirs.Member), d.fs.SyncDir(d.dirs.Data))
	}
	_, err = d.setAside(departure{}, now)
	return err
}
