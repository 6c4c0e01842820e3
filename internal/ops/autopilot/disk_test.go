package autopilot

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

var epoch = time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)

const (
	firstSegment  = "0000000000000000-0000000000000000.wal"
	secondSegment = "0000000000000001-0000000000000009.wal"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeFile durably creates a file and its directory.
func writeFile(t testing.TB, d disk, name, text string) {
	t.Helper()
	must(t, d.makeDir(path.Dir(name)))
	must(t, vfs.WriteFile(d.fs, name, []byte(text)))
	must(t, d.fs.SyncDir(path.Dir(name)))
}

// blankLog returns a raft log segment that names member 1 of cluster 2, and has no entries.
var blankLog = sync.OnceValues(func() ([]byte, error) {
	mem := memfs.NewMem()
	w, err := wal.Create(wal.Options{FS: mem, Dir: "/wal", FirstBytes: 4096}, wal.AppendMetadata(nil, 1, 2))
	if err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return vfs.ReadFile(mem, "/wal/"+firstSegment, 1<<20)
})

func writeBlankLog(t testing.TB, d disk) {
	t.Helper()
	segment, err := blankLog()
	must(t, err)
	writeFile(t, d, path.Join(d.dirs.WAL, firstSegment), string(segment))
}

// memberFiles returns the names of the files that stand for a member's data.
func memberFiles(dirs datadir.Dirs) []string {
	return []string{
		path.Join(dirs.WAL, firstSegment), path.Join(dirs.WAL, secondSegment),
		path.Join(dirs.Checkpoints, checkpoint.FileName(9)),
	}
}

// writeMember writes the files of a member. Each has the owner's name as its content.
func writeMember(t testing.TB, d disk, owner string) {
	t.Helper()
	for _, name := range memberFiles(d.dirs) {
		writeFile(t, d, name, owner)
	}
}

// filesOf returns the sorted names of all files below a directory whose content is the owner's name.
func filesOf(t testing.TB, fsys vfs.FS, dir, owner string) (found []string) {
	t.Helper()
	names, err := fsys.List(dir)
	must(t, err)
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := fsys.Stat(name)
		must(t, err)
		if info.IsDir {
			found = append(found, filesOf(t, fsys, name, owner)...)
			continue
		}
		text, err := vfs.ReadFile(fsys, name, 1<<20)
		must(t, err)
		if string(text) == owner {
			found = append(found, name)
		}
	}
	slices.Sort(found)
	return found
}

// whereIs returns "in place", "aside" or "gone" if that is true of all files of a member, and their names otherwise.
func whereIs(t testing.TB, d disk, owner string) string {
	t.Helper()
	found, own := filesOf(t, d.fs, "/", owner), slices.Sorted(slices.Values(memberFiles(d.dirs)))
	notAside := func(name string) bool { return !slices.ContainsFunc(strings.Split(name, "/"), isAside) }
	switch {
	case len(found) == 0:
		return "gone"
	case slices.Equal(found, own):
		return "in place"
	case len(found) == len(own) && !slices.ContainsFunc(found, notAside):
		return "aside"
	}
	return fmt.Sprint(found)
}

// newDisk returns an empty data directory that is a mount point.
func newDisk(t testing.TB) (*memfs.Mem, disk) {
	t.Helper()
	mem := memfs.NewMem()
	d := disk{mem, datadir.Of("/data", "")}
	must(t, d.makeDir("/data"))
	must(t, mem.Mount("/data"))
	return mem, d
}

// cutPower returns the disk as it may be found after a power cut before each operation of a change, and after the
// change.
func cutPower(t testing.TB, mem *memfs.Mem, modes []memfs.CrashMode, change func() error) map[string]*memfs.Mem {
	t.Helper()
	images := map[string]*memfs.Mem{}
	take := func(when string) {
		for seed, mode := range modes {
			images[fmt.Sprintf("%s (%v, seed %d)", when, mode, seed)] = mem.CrashClone(mode, uint64(seed+len(images)))
		}
	}
	mem.OnOp(func(n int, op memfs.Op, name string) { take(fmt.Sprintf("before step %d, %v %s", n, op, name)) })
	must(t, change())
	mem.OnOp(nil)
	take("at the end")
	return images
}

// checkPowerCuts cuts the power during a change. It also kills the process there, which leaves steps that are not
// durable, and cuts the power during the resume that follows. It calls check once a resume has completed.
func checkPowerCuts(t *testing.T, mem *memfs.Mem, dirs datadir.Dirs, change func() error, check func(string, disk)) {
	t.Helper()
	modes := []memfs.CrashMode{memfs.CrashLose, memfs.CrashKeep, memfs.CrashRandom, memfs.CrashRandom, memfs.CrashKill}
	again := []memfs.CrashMode{memfs.CrashLose, memfs.CrashRandom}
	later := epoch.Add(time.Minute)
	first := cutPower(t, mem, modes, change)
	for _, when := range slices.Sorted(maps.Keys(first)) {
		second := map[string]*memfs.Mem{"no other": first[when]}
		if strings.Contains(when, memfs.CrashKill.String()) {
			second = cutPower(t, first[when], again, func() error { return disk{first[when], dirs}.resume(later) })
		}
		for _, then := range slices.Sorted(maps.Keys(second)) {
			d, cuts := disk{second[then], dirs}, fmt.Sprintf("after power cuts %s and %s", when, then)
			if err := d.resume(later); err != nil {
				t.Fatalf("%s: resume failed: %v", cuts, err)
			}
			check(cuts, d)
		}
	}
}

func isEmptyDisk(t testing.TB, d disk) bool {
	t.Helper()
	empty, err := d.isEmpty()
	must(t, err)
	return empty
}

// wantRecord checks the part of the record that describes the member's cluster.
func wantRecord(t testing.TB, when string, d disk, want record) {
	t.Helper()
	got, err := d.load()
	must(t, err)
	if got.Closed != want.Closed || got.Former != want.Former {
		t.Fatalf("%s: the record is %+v, want %+v", when, got, want)
	}
}

// TestSetAsideSurvivesPowerCuts checks that the files end up together, and that a closed cluster stays closed. Its
// founder is a quorum by itself, so it would otherwise serve clients next to the cluster that it gave way to.
func TestSetAsideSurvivesPowerCuts(t *testing.T) {
	mem, d := newDisk(t)
	rec := record{Closed: true, Former: 7}
	writeMember(t, d, "old")
	must(t, d.save(d.dirs.Member, rec))
	setAside := func() error {
		_, err := d.setAside(departure{}, epoch)
		return err
	}
	checkPowerCuts(t, mem, d.dirs, setAside, func(cuts string, d disk) {
		where, empty := whereIs(t, d, "old"), isEmptyDisk(t, d)
		switch {
		case where == "aside" && empty:
		case where == "in place" && !empty && !strings.HasPrefix(cuts, "after power cuts at the end"):
			wantRecord(t, cuts, d, rec)
		default:
			t.Fatalf("%s: the files are %s, and isEmpty = %v; want them all in one place", cuts, where, empty)
		}
	})
}

func TestInstallSurvivesPowerCuts(t *testing.T) {
	for _, before := range []string{"in place", "gone"} {
		t.Run("old files "+before, func(t *testing.T) {
			mem, d := newDisk(t)
			must(t, d.prepare(record{}))
			after := "gone"
			if before == "in place" {
				writeMember(t, d, "old")
				after = "aside"
			}
			rec := record{Closed: true, Former: 7}
			writeMember(t, disk{mem, d.building()}, "new")
			checkPowerCuts(t, mem, d.dirs, func() error { return d.install(rec, epoch) }, func(cuts string, d disk) {
				old, built := whereIs(t, d, "old"), whereIs(t, d, "new")
				switch {
				case old == after && built == "in place":
					wantRecord(t, cuts, d, rec)
				case old == before && built == "gone" && !strings.HasPrefix(cuts, "after power cuts at the end"):
				default:
					t.Fatalf("%s: the old files are %s and the new ones are %s; want all or nothing", cuts, old, built)
				}
			})
		})
	}
}

// TestMovingFilesBack checks that files stay where an operator has put them, and that their cluster stays closed.
func TestMovingFilesBack(t *testing.T) {
	mem, d := newDisk(t)
	rec := record{Closed: true, Former: 7}
	writeMember(t, d, "old")
	must(t, d.save(d.dirs.Member, rec))
	kept, err := d.setAside(departure{}, epoch)
	must(t, err)
	must(t, mem.Rename(kept, d.dirs.Member))
	must(t, d.resume(epoch))
	if where := whereIs(t, d, "old"); where != "in place" {
		t.Errorf("after resume, the old files are %s, want them in place", where)
	}
	wantRecord(t, "after moving the files back", d, rec)
}

func TestIsEmpty(t *testing.T) {
	for name, want := range map[string]bool{
		"/data/lost+found/x":                   true,
		"/data/member.before-1/wal/0.wal":      true,
		"/data/member/LOCK":                    true,
		"/data/member/autopilot.tmp":           true,
		"/data/member/series":                  true,
		"/data/member/snap/db/hint":            true,
		"/data/member/wal/0.tmp":               true,
		"/data/member/snap/db":                 false,
		"/data/member/snap/1.snap":             false,
		"/data/member/revlog/1":                false,
		"/data/member/unknown":                 false,
		"/data/member/wal/0.wal":               false,
		"/data/proxy":                          false,
		"/data/member/wal/0.wal.broken":        false,
		"/data/member.restoring/snap/1.snap":   false,
		"/data/member.recovering/snap/1.snap":  false,
		"/data/member.adopting":                false,
		"/data/member/wal/KEELSON-raft-log.no": true,
	} {
		d := disk{memfs.NewMem(), datadir.Of("/data", "")}
		writeFile(t, d, name, "")
		if got, err := d.isEmpty(); got != want {
			t.Errorf("with the file %s, isEmpty = %v, %v; want %v", name, got, err, want)
		}
	}
}

func TestErrorsNeverCountAsEmpty(t *testing.T) {
	for _, name := range []string{"/data/member/snap/db", "/data/member/snap/1.snap", "/data/member/wal/0.wal"} {
		for _, op := range []memfs.Op{memfs.OpList, memfs.OpStat} {
			faulty := memfs.NewFaulty(memfs.NewMem())
			d := disk{faulty, datadir.Of("/data", "")}
			writeFile(t, d, name, "data")
			faulty.Inject(memfs.Rule{Op: op, Err: syscall.EIO})
			if empty, _ := d.isEmpty(); empty {
				t.Errorf("with the file %s and a failing %v, isEmpty = true, want false", name, op)
			}
		}
	}
}

func TestEveryCopyIsKept(t *testing.T) {
	_, d := newDisk(t)
	departures := []departure{{}, {}, {damaged: true}, {}}
	for i, why := range departures {
		writeMember(t, d, fmt.Sprint("copy ", i))
		_, err := d.setAside(why, epoch) // The clock stands still.
		must(t, err)
	}
	for i := range departures {
		if where := whereIs(t, d, fmt.Sprint("copy ", i)); where != "aside" {
			t.Errorf("copy %d is %s, want it aside", i, where)
		}
	}
}

func TestOnlyBlankFilesAreDeleted(t *testing.T) {
	for _, extra := range []string{"", checkpoint.FileName(9), "db"} {
		_, d := newDisk(t)
		must(t, d.prepare(record{}))
		must(t, d.makeDir(d.dirs.Checkpoints))
		writeBlankLog(t, d)
		if extra != "" {
			writeFile(t, d, path.Join(d.dirs.Checkpoints, extra), "data")
		}
		_, err := d.setAside(departure{}, epoch)
		must(t, err)
		if kept, want := len(d.kept()) > 0, extra != ""; kept != want {
			t.Errorf("with a blank raft log and the file %q, the files were kept: %v, want %v", extra, kept, want)
		}
	}
}

func TestEntriesAreNotBlank(t *testing.T) {
	d := disk{memfs.NewMem(), datadir.Of("/data", "")}
	must(t, d.makeDir(d.dirs.Checkpoints))
	w, err := wal.Create(wal.Options{FS: d.fs, Dir: d.dirs.WAL, FirstBytes: 4096}, wal.AppendMetadata(nil, 1, 2))
	must(t, err)
	must(t, w.Append(nil, []*raftpb.Entry{{Term: new(uint64(1)), Index: new(uint64(1))}}, true))
	must(t, w.Close())
	if d.isBlank() {
		t.Error("with an entry in the raft log, isBlank = true, want false")
	}
}

// TestLoadAfterRestore checks that a cluster that etcdutl has created is closed, unless it has run without autopilot.
func TestLoadAfterRestore(t *testing.T) {
	for term, wantClosed := range map[base.Term]bool{1: true, 2: false} {
		d := disk{memfs.NewMem(), datadir.Of("/data", "")}
		must(t, d.makeDir(d.dirs.Checkpoints))
		origin := base.Origin{Reason: base.ReasonSnapshotRestore, Digest: strings.Repeat("ab", 16)}
		metadata, err := wal.AppendOrigin(wal.AppendMetadata(nil, 1, 2), origin)
		must(t, err)
		w, err := wal.Create(wal.Options{FS: d.fs, Dir: d.dirs.WAL, FirstBytes: 4096}, metadata)
		must(t, err)
		must(t, w.Close())
		for _, term := range []base.Term{term, 3} { // Running does not change the result.
			must(t, wal.WriteMark(d.fs, path.Join(d.dirs.Checkpoints, wal.MarkName), wal.Mark{Index: 1, Term: term}, true))
			wantRecord(t, fmt.Sprint("in term ", term), d, record{Closed: wantClosed})
		}
	}
}

func TestSetAsideRespectsTheLock(t *testing.T) {
	mem, d := newDisk(t)
	writeMember(t, d, "old")
	lock, err := mem.Lock(path.Join(d.dirs.Member, lockName))
	must(t, err)
	defer lock.Close()
	_, err = d.setAside(departure{}, epoch)
	if where := whereIs(t, d, "old"); err == nil || where != "in place" {
		t.Errorf("setAside of locked files returned %v and left them %s; want an error, and them in place", err, where)
	}
}

func TestDamageLimit(t *testing.T) {
	_, d := newDisk(t)
	for i := range maxDamagedPerDay {
		if err := d.checkDamageLimit(epoch); err != nil {
			t.Errorf("after %d replacements, checkDamageLimit = %v, want nil", i, err)
		}
		writeMember(t, d, "damaged")
		_, err := d.setAside(departure{damaged: true}, epoch)
		must(t, err)
	}
	if d.checkDamageLimit(epoch.Add(23*time.Hour)) == nil || d.checkDamageLimit(epoch.Add(25*time.Hour)) != nil {
		t.Error("checkDamageLimit does not reject another replacement for exactly one day")
	}
}

func TestLoad(t *testing.T) {
	for text, wantClosed := range map[string]bool{
		"":                false, // There is no file.
		`{}`:              false,
		`{"closed":true}`: true,
		`{"clo`:           true,
	} {
		d := disk{memfs.NewMem(), datadir.Of("/data", "")}
		writeBlankLog(t, d)
		if text != "" {
			writeFile(t, d, path.Join(d.dirs.Member, recordName), text)
		}
		wantRecord(t, "with the file "+text, d, record{Closed: wantClosed})
	}
}
