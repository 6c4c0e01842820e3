package adopt

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/adopttest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var (
	inside  = datadir.Of("d", "")
	outside = datadir.Of("d", "fast/w")
)

// options returns Options for a simulated disk without a running etcd.
func options(disk vfs.FS, from datadir.Dirs) Options {
	return Options{
		FS: disk, Clock: clock.Real{}, Logger: zap.NewNop(), Source: from,
		LockDB: func(string, time.Duration) (io.Closer, error) { return io.NopCloser(nil), nil },
		Step:   func(string, int64) (func(int), func()) { return func(int) {}, func() {} },
	}
}

// good describes a valid member with some data of every kind.
var good = adopttest.Etcd{Terms: []uint64{1, 1}, Commit: 2, Applied: 2, Term: 1, Records: 3}

// etcd returns a disk with an etcd member.
func etcd(t testing.TB, e adopttest.Etcd, d datadir.Dirs) *memfs.Mem {
	t.Helper()
	disk := memfs.NewMem()
	e.Write(t, disk, d)
	return disk.Crash(memfs.CrashKeep, 0) // everything is durable now
}

// originalFiles returns every file of an etcd member, wherever it is now.
func originalFiles(t testing.TB, disk vfs.FS, d datadir.Dirs) map[string]string {
	t.Helper()
	if kept, ok := Original(disk, d); ok {
		d = kept
	}
	files := map[string]string{}
	for _, p := range []place{inSnap, inWAL} {
		for name, content := range adopttest.Files(t, disk, p.of(d)) {
			files[string(p)+"/"+name] = content
		}
	}
	return files
}

// adopted is what a member reads from its files at startup.
type adopted struct {
	Adopted
	log        wal.Summary
	replay     wal.Replay
	checkpoint *checkpoint.Checkpoint // nil if there is none
	records    int
}

// look reads all files of an adopted member.
func look(t testing.TB, disk vfs.FS, d datadir.Dirs) (a adopted) {
	t.Helper()
	var err error
	a.log, err = wal.Verify(disk, d.WAL, nil)
	must(t, err)
	var at wal.Position
	if d.HasCheckpoint(disk) {
		a.checkpoint, _, err = checkpoint.Load(disk, d.Checkpoints, zap.NewNop())
		must(t, err)
		at = wal.Position{Index: a.checkpoint.Applied, Term: a.checkpoint.AppliedTerm}
		manifest, err := revlog.ParseManifest(a.checkpoint.Log)
		must(t, err)
		must(
			t,
			revlog.Walk(disk, nil, path.Join(d.Member, manifest.DirName()), manifest, func(string, int64, revlog.Record) error {
				a.records++
				return nil
			}),
		)
	}
	w, replay, err := wal.Open(wal.Options{FS: disk, Dir: d.WAL, SegmentBytes: 64 << 10}, at)
	must(t, err)
	must(t, w.Close())
	a.replay = replay
	return a
}

// adopt adopts an etcd member and reads the result and the original.
func adopt(t testing.TB, e adopttest.Etcd) adopted {
	t.Helper()
	return adoptOn(t, etcd(t, e, inside))
}

func adoptOn(t testing.TB, disk *memfs.Mem) adopted {
	t.Helper()
	before := originalFiles(t, disk, inside)
	got, err := Run(t.Context(), options(disk, inside))
	must(t, err)
	if got.Member != adopttest.OwnID || got.Cluster != adopttest.ClusterID || got.Original.WAL != "d/member/wal/etcd" {
		t.Errorf("adopted member has the wrong IDs or original WAL directory: %+v", got)
	}
	if !maps.Equal(before, originalFiles(t, disk, inside)) {
		t.Error("the original has changed")
	}
	a := look(t, disk, inside)
	a.Adopted = got
	return a
}

// TestKeepsPromises checks that term, vote, commit and uncommitted entries are kept.
func TestKeepsPromises(t *testing.T) {
	a := adopt(t, adopttest.Etcd{Terms: []uint64{1, 1, 1, 2, 2}, Commit: 3, Applied: 3, Term: 1, Records: 9})
	if hs := a.log.HardState; a.log.LastIndex != 5 || hs.GetTerm() != 2 || hs.GetVote() != adopttest.OwnID ||
		hs.GetCommit() != 3 {
		t.Errorf("last index %d, hard state %v; want index 5, term 2, the member's own vote and commit 3",
			a.log.LastIndex, hs)
	}
	if len(a.replay.Entries) != 2 || a.checkpoint.Applied != 3 || a.checkpoint.AppliedTerm != 1 || a.records != 9 {
		t.Errorf("%d entries after checkpoint %+v, %d records; want 2 after index 3, term 1, and 9 records",
			len(a.replay.Entries), a.checkpoint, a.records)
	}
	if a.Term != 2 || a.Revision != 10 || a.Compacted != -1 {
		t.Errorf("adopted member = %+v, want term 2, revision 10 and compacted revision -1", a.Adopted)
	}
}

// TestMarksRaftLog checks that the first startup rejects a different raft log, even one that is long enough.
func TestMarksRaftLog(t *testing.T) {
	e := adopttest.Etcd{Terms: []uint64{1, 1, 1, 1, 1}, Commit: 4, Applied: 2, Term: 1, Records: 1}
	disk := etcd(t, e, inside)
	adoptOn(t, disk)
	mark, err := wal.ReadMark(disk, path.Join(inside.Checkpoints, wal.MarkName))
	must(t, err)
	from := wal.Position{Index: 2, Term: 1, Followed: true, Mark: mark}
	for _, c := range []struct {
		terms []uint64
		ok    bool
	}{
		{[]uint64{1, 1, 1, 1, 2}, true}, // entry 5 was not committed
		{[]uint64{1, 1, 1, 2, 2}, false},
		{[]uint64{1, 1, 1}, false},
	} {
		e.Terms = c.terms
		w, _, err := wal.Open(wal.Options{FS: etcd(t, e, inside), Dir: inside.WAL}, from)
		if err == nil {
			must(t, w.Close())
		}
		if foreign := new(wal.ForeignError); errors.As(err, &foreign) == c.ok || (err == nil) != c.ok {
			t.Errorf("terms %v, mark %+v: got error %v, want ForeignError = %v", c.terms, mark, err, !c.ok)
		}
	}
}

func TestTornLog(t *testing.T) {
	for _, n := range []int{3, 8, 12, 100} {
		a := adopt(t, adopttest.Etcd{Terms: []uint64{1, 1, 1}, Commit: 3, Applied: 2, Term: 1, Records: 1, TornBytes: n})
		if a.log.LastIndex != 3 || a.log.Torn != "" || len(a.replay.Entries) != 1 {
			t.Errorf("torn after %d bytes: last index %d, torn %q; want 3, no torn tail and 1 entry to replay",
				n, a.log.LastIndex, a.log.Torn)
		}
	}
}

// TestReceivedDatabase covers a log with a snapshot from the leader, where etcd crashed before it
// moved the received database into place.
func TestReceivedDatabase(t *testing.T) {
	for _, commit := range []uint64{3, 2} {
		disk := etcd(t, adopttest.Etcd{Terms: []uint64{1, 1, 1}, Commit: commit, Applied: 3, Term: 1, Records: 1,
			Snapshot: wal.Snapshot{Index: 10, Term: 2}}, inside)
		_, err := Run(t.Context(), options(disk, inside))
		if err == nil || !strings.Contains(err.Error(), "continues from a snapshot at 10") ||
			!strings.Contains(err.Error(), "000000000000000a.snap.db") {
			t.Fatalf("without the database: %v", err)
		}
		adopttest.Etcd{Applied: 10, Term: 2, Records: 30}.WriteDB(t, disk, "d/member/snap/000000000000000a.snap.db")
		a := adoptOn(t, disk)
		if a.checkpoint.Applied != 10 || a.checkpoint.AppliedTerm != 2 || a.Revision != 31 || len(a.replay.Entries) != 0 {
			t.Errorf("checkpoint %+v, %d entries to replay; want index 10, term 2, revision 31 and no entries",
				a.checkpoint, len(a.replay.Entries))
		}
	}
}

// TestStateBeyondLog covers a log that lost applied entries in a crash, or has them with an older term.
func TestStateBeyondLog(t *testing.T) {
	for name, e := range map[string]adopttest.Etcd{
		"lost":        {Terms: []uint64{1, 1, 1}, Commit: 3, Applied: 5, Term: 1, Records: 4},
		"overwritten": {Terms: []uint64{1, 1, 1, 1, 1, 1}, Commit: 4, Applied: 5, Term: 2, Records: 4},
	} {
		a := adopt(t, e)
		if hs := a.replay.HardState; len(a.replay.Entries) != 0 || a.checkpoint.Applied != 5 || hs.GetTerm() != 1 ||
			hs.GetVote() != adopttest.OwnID {
			t.Errorf("%s: %d entries after index %d, hard state %v; want none after 5, term 1, own vote",
				name, len(a.replay.Entries), a.checkpoint.Applied, hs)
		}
	}
}

// TestOldDatabase covers a database without a term, from a member that never had a quorum.
func TestOldDatabase(t *testing.T) {
	a := adopt(t, adopttest.Etcd{Terms: []uint64{1, 4, 4}, Commit: 3, Applied: 2, Records: 4, Version: "3.6.0"})
	if a.checkpoint.AppliedTerm != 4 {
		t.Errorf("AppliedTerm = %d, want 4", a.checkpoint.AppliedTerm)
	}
	a = adopt(t, adopttest.Etcd{Terms: []uint64{1}, Commit: 1})
	if a.checkpoint != nil || len(a.replay.Entries) != 1 || a.Revision != 1 {
		t.Errorf("checkpoint %+v, %d entries to replay; want no checkpoint, 1 entry and revision 1",
			a.checkpoint, len(a.replay.Entries))
	}
}

// TestMembersFollowRaft covers etcd 3.5 storing a promotion and a removal only in raft's
// configuration, so that its database still lists a removed member.
func TestMembersFollowRaft(t *testing.T) {
	e := good
	e.Snapshot = wal.Snapshot{Index: 2, Term: 1}
	e.Members = []etcddb.Member{
		{ID: adopttest.OwnID, JSON: []byte(`{"id":2748,"peerURLs":["http://a:1"],"name":"a","isLearner":true}`)},
		{ID: 7, JSON: []byte(`{"id":7,"peerURLs":["http://b:1"],"name":"b"}`)},
		{ID: 8, JSON: []byte(`{"id":8,"peerURLs":["http://c:1"],"name":"c"}`)},
	}
	a := adopt(t, e)
	data, _ := a.checkpoint.Section("members")
	members, conf := membership.NewStore(0), new(raftpb.ConfState)
	must(t, errors.Join(members.Restore(data), proto.Unmarshal(a.checkpoint.ConfState, conf)))
	all := members.All()
	if len(all) != 1 || all[0].ID != adopttest.OwnID || all[0].IsLearner || !members.IsRemoved(7) ||
		!members.IsRemoved(8) {
		t.Errorf("members %+v, removed %v; want only the adopted voter, with 7 and 8 removed", all, members.Removed())
	}
	if !slices.Equal(conf.Voters, []uint64{adopttest.OwnID}) || len(conf.Learners) > 0 {
		t.Errorf("configuration = %v, want this member as the only voter and no learners", conf)
	}
}

// TestConfAt checks that later changes are applied to the last snapshot's configuration as etcd does.
func TestConfAt(t *testing.T) {
	var log membershipEntries
	for i, c := range []struct {
		typ   raftpb.ConfChangeType
		id    uint64
		index uint64
	}{
		// 3 is overwritten
		{raftpb.ConfChangeAddNode, 1, 1}, {raftpb.ConfChangeAddLearnerNode, 2, 2}, {raftpb.ConfChangeRemoveNode, 1, 3},
		{raftpb.ConfChangeAddNode, 2, 3}, {raftpb.ConfChangeAddNode, 99, 4}, {raftpb.ConfChangeUpdateNode, 1, 5},
		{raftpb.ConfChangeAddLearnerNode, 3, 6}, {raftpb.ConfChangeRemoveNode, 1, 7},
	} {
		data, err := proto.Marshal(&raftpb.ConfChange{Type: c.typ.Enum(), NodeId: proto.Uint64(c.id)})
		must(t, err)
		e := &raftpb.Entry{Index: &c.index, Type: raftpb.EntryConfChange.Enum(), Data: data}
		e.Term = proto.Uint64(uint64(i))
		log.add(e, state.Classify(e))
	}
	snapshot := func(index base.Index, voters ...uint64) wal.Snapshot {
		return wal.Snapshot{Index: index, ConfState: &raftpb.ConfState{Voters: voters}}
	}
	for _, c := range []struct {
		applied base.Index
		from    wal.Snapshot
		want    string
	}{
		{applied: 0, want: "[] []"}, {applied: 2, want: "[1] [2]"}, {applied: 3, want: "[1 2] []"},
		{applied: 6, want: "[1 2] [3]"}, {applied: 7, want: "[2] [3]"}, {7, snapshot(6, 1, 5), "[5] []"},
	} {
		got := confAt(c.applied, c.from, log, func(id base.MemberID) bool { return id != 99 })
		if text := fmt.Sprint(got.GetVoters(), got.GetLearners()); text != c.want {
			t.Errorf("at %d behind %v: %s, want %s", c.applied, c.from, text, c.want)
		}
	}
}

// TestSections checks that data other than keys is adopted.
func TestSections(t *testing.T) {
	a := adopt(t, good)
	for _, name := range []string{"leases", "members", "alarms", "auth-etcd"} {
		if data, ok := a.checkpoint.Section(name); !ok || len(data) == 0 {
			t.Errorf("checkpoint section %s is missing or empty", name)
		}
	}
}

// TestRejections checks that every error says what is wrong, and leaves the disk unchanged.
func TestRejections(t *testing.T) {
	newer, headless := good, good
	newer.Version = "3.8.0"
	headless.Applied, headless.Term = 0, 0
	segment := func(disk vfs.FS) vfs.File {
		infos, err := wal.Segments(disk, inside.WAL)
		must(t, err)
		f, err := disk.OpenReadWrite(path.Join(inside.WAL, infos[0].Name))
		must(t, err)
		return f
	}
	for _, c := range []struct {
		what, want string
		of         adopttest.Etcd
		change     func(disk *memfs.Mem, o *Options)
	}{
		{"nothing", "is no data directory of etcd", good, func(_ *memfs.Mem, o *Options) { o.Source = datadir.Of("none", "") }},
		{"newer", "the data has version 3.8.0", newer, nil},
		{"in the way", "member/wal/etcd exists: move it away", good, func(disk *memfs.Mem, _ *Options) { must(t, disk.MkdirAll("d/member/wal/etcd/x")) }},
		{"target", "not empty or could not be read", good, func(_ *memfs.Mem, o *Options) { o.To = "d" }},
		{"raft log elsewhere", "say with --wal-dir where it is", good, func(_ *memfs.Mem, o *Options) { o.Source = outside }},
		{"no position", "does not record the last applied", headless, nil},
		{"running", "is in use by a running member: stop it first", good, func(_ *memfs.Mem, o *Options) {
			o.LockDB = func(string, time.Duration) (io.Closer, error) { return nil, etcddb.ErrBusy }
		}},
		{"locked log", "is in use by a running member: stop it first", good, func(disk *memfs.Mem, _ *Options) {
			must(t, segment(disk).TryLock())
		}},
		{"damaged log", "add it again with an empty data directory", good, func(disk *memfs.Mem, _ *Options) {
			f := segment(disk)
			_, err := f.WriteAt([]byte{9}, 60)
			must(t, errors.Join(err, f.Close()))
		}},
		{"damaged database", "add it again with an empty data directory", good, func(disk *memfs.Mem, _ *Options) {
			must(t, vfs.WriteFile(disk, inside.DB(), make([]byte, 16<<10)))
		}},
		{"full disk", "free some space, or write the adopted member", good, func(disk *memfs.Mem, _ *Options) {
			disk.SetQuota(disk.UsedBytes() + 10<<20)
		}},
	} {
		t.Run(c.what, func(t *testing.T) {
			disk := etcd(t, c.of, inside)
			o := options(disk, inside)
			if c.change != nil {
				c.change(disk, &o)
			}
			before := adopttest.Files(t, disk, "")
			if _, err := Run(t.Context(), o); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("Run returned %v, want an error containing %q", err, c.want)
			}
			if !maps.Equal(before, adopttest.Files(t, disk, "")) {
				t.Error("something has changed")
			}
		})
	}
}

// TestOursAlready checks that a second run changes nothing and reports that.
func TestOursAlready(t *testing.T) {
	disk := etcd(t, good, inside)
	if !Due(disk, inside) {
		t.Error("a directory of etcd is not seen")
	}
	adoptOn(t, disk)
	if Due(disk, inside) {
		t.Error("an adopted member is to be adopted again")
	}
	if _, err := Run(
		t.Context(),
		options(disk, inside),
	); err == nil ||
		!strings.Contains(err.Error(), "is a data directory of Keelson already") {
		t.Error(err)
	}
}

// TestFreePages checks that a database with many free pages needs little space.
func TestFreePages(t *testing.T) {
	disk := etcd(t, good, inside)
	f, err := disk.OpenReadWrite(inside.DB())
	must(t, err)
	must(t, errors.Join(f.Truncate(1<<40), f.Close()))
	disk.SetQuota(disk.UsedBytes() + 400<<20)
	_, err = Run(t.Context(), options(disk, inside))
	must(t, err)
	if a := look(t, disk, inside); a.records != good.Records {
		t.Errorf("adopted member = %+v, want %d records", a, good.Records)
	}
}

// layouts lists two arrangements of a member's directories: all on one disk, and each on its own disk.
func layouts(t testing.TB) map[string]*memfs.Mem {
	all := map[string]*memfs.Mem{}
	for _, d := range []datadir.Dirs{inside, outside} {
		all[d.WAL] = etcd(t, good, d)
		mounted := etcd(t, good, d)
		for _, p := range places {
			must(t, errors.Join(mounted.Mount(p.of(d)), mounted.MkdirAll(p.of(d)+"/lost+found")))
		}
		all[d.WAL+", mounted"] = mounted
	}
	return all
}

func dirsOf(layout string) datadir.Dirs {
	if strings.HasPrefix(layout, outside.WAL) {
		return outside
	}
	return inside
}

// TestStuck checks that if any step but the last fails, the original stays in place and the next run succeeds.
func TestStuck(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	stuck := errors.New("stuck")
	for layout, original := range layouts(t) {
		d, before := dirsOf(layout), adopttest.Files(t, original, "")
		for _, op := range []memfs.Op{
			memfs.OpRename, memfs.OpSyncDir, memfs.OpMkdir, memfs.OpSync, memfs.OpCreate, memfs.OpRemove,
		} {
			for nth := 1; ; nth++ {
				disk := original.CrashClone(memfs.CrashKeep, 0)
				faulty := memfs.NewFaulty(disk)
				rule := faulty.Inject(memfs.Rule{Op: op, Nth: nth, Times: 1, Err: stuck})
				var mu sync.Mutex // the raft log prepares its next file in another goroutine
				planned := false
				disk.OnOp(func(_ int, op memfs.Op, name string) {
					mu.Lock()
					defer mu.Unlock()
					has := cutOff(disk, d)
					planned = planned || has
					if planned && !has && op == memfs.OpRename {
						t.Errorf("%s is renamed after the plan was deleted", name)
					}
				})
				_, err := Run(t.Context(), options(faulty, d))
				disk.OnOp(nil)
				if err == nil && rule.Hits() == 0 {
					break
				}
				if errors.Is(err, errPlanLeft) {
					if err = nil; Interrupted(disk, d) {
						_, err = Run(t.Context(), options(disk, d))
					}
				}
				if err == nil {
					look(t, disk, d)
					continue
				}
				if !maps.Equal(before, adopttest.Files(t, disk, "")) {
					t.Fatalf("%s, %v %d: something has changed after %v", layout, op, nth, err)
				}
				if _, err := Run(t.Context(), options(disk, d)); err != nil {
					t.Fatalf("%s, %v %d: the second run: %v", layout, op, nth, err)
				}
			}
		}
	}
}

// TestPowerCuts checks that after a power failure at any step the disk has every byte of the original, and
// the next run starts again or completes the adoption.
func TestPowerCuts(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for layout, disk := range layouts(t) {
		d := dirsOf(layout)
		before := originalFiles(t, disk, d)
		type cut struct {
			disk *memfs.Mem
			at   string
		}
		var mu sync.Mutex // the new logs have goroutines
		var cuts []cut
		disk.OnOp(func(n int, op memfs.Op, name string) {
			mu.Lock()
			defer mu.Unlock()
			modes := []memfs.CrashMode{memfs.CrashLose, memfs.CrashRandom, memfs.CrashKeep}
			if !cutOff(disk, d) { // the next run starts again
				modes = modes[n%3:][:1]
			}
			for _, mode := range modes {
				cuts = append(
					cuts,
					cut{
						disk.CrashClone(mode, uint64(n)),
						fmt.Sprintf("%s: power cut at step %d, %v %s, %v", layout, n, op, name, mode),
					},
				)
			}
		})
		_, err := Run(t.Context(), options(disk, d))
		must(t, err)
		disk.OnOp(nil)
		finished := 0
		for i, c := range cuts {
			if cutOff(c.disk, d) {
				finished++
			}
			// Without a database or the guard, etcd must at least find the rest of its own files.
			if !d.HasDB(c.disk) && !d.Guarded(c.disk) {
				for name := range before {
					in, file, _ := strings.Cut(name, "/")
					if file != "db" && !exists(c.disk, path.Join(place(in).of(d), file)) {
						t.Fatalf("%s: %s was moved before the guard was created", c.at, name)
					}
				}
			}
			if cutOff(c.disk, d) { // and again, while the next run completes it
				c.disk.StopAfter(i % 30)
				_, _ = Run(t.Context(), options(c.disk, d))
				c.disk = c.disk.Crash(memfs.CrashRandom, uint64(i))
			}
			if Due(c.disk, d) {
				if _, err := Run(t.Context(), options(c.disk, d)); err != nil {
					t.Fatalf("%s: Run: %v", c.at, err)
				}
			}
			if !d.Guarded(c.disk) {
				t.Fatalf("%s: the adopted member has no guard against etcd", c.at)
			}
			if !maps.Equal(before, originalFiles(t, c.disk, d)) {
				t.Fatalf("%s: the original is not what it was", c.at)
			}
			if a := look(t, c.disk, d); a.checkpoint == nil || a.records != good.Records || a.log.LastIndex != 2 {
				t.Fatalf("%s: adopted state = %+v, want a checkpoint, %d records and last index 2",
					c.at, a, good.Records)
			}
			for _, p := range places {
				if names, err := c.disk.List(
					p.of(d),
				); err != nil ||
					slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n, "adopting") }) {
					t.Fatalf("%s: left in %s are %v %v", c.at, p, names, err)
				}
			}
		}
		if finished == 0 {
			t.Error("no cut between the original's making way and the end")
		}
		t.Logf("%s: %d power cuts, %d in the middle of the change", layout, len(cuts), finished)
	}
}

// TestCutOffWithAnotherLogDir checks that resuming an adoption with a different --wal-dir changes nothing.
func TestCutOffWithAnotherLogDir(t *testing.T) {
	disk := etcd(t, good, outside)
	var cut *memfs.Mem
	disk.OnOp(func(n int, _ memfs.Op, _ string) {
		if cut == nil && outside.Guarded(disk) {
			cut = disk.CrashClone(memfs.CrashKeep, uint64(n))
		}
	})
	_, err := Run(t.Context(), options(disk, outside))
	must(t, err)
	if _, err := Run(
		t.Context(),
		options(cut, inside),
	); err == nil ||
		!strings.Contains(err.Error(), "use the --wal-dir of that time") {
		t.Fatal(err)
	}
	_, err = Run(t.Context(), options(cut, outside))
	must(t, err)
	look(t, cut, outside)
}

// TestUndo checks that as long as the adopted member has not voted or appended entries, etcd's files can
// be restored.
func TestUndo(t *testing.T) {
	for layout, disk := range layouts(t) {
		d, before := dirsOf(layout), adopttest.Files(t, disk, "")
		must(t, Undo(options(disk, d))) // there is nothing to undo yet
		_, err := Run(t.Context(), options(disk, d))
		must(t, err)
		must(t, Undo(options(disk, d)))
		if !maps.Equal(before, adopttest.Files(t, disk, "")) {
			t.Errorf("%s: something is not as it was", layout)
		}
		_, err = Run(t.Context(), options(disk, d))
		must(t, err)
		w, _, err := wal.Open(wal.Options{FS: disk, Dir: d.WAL, SegmentBytes: 64 << 10}, wal.Position{Index: 2, Term: 1})
		must(t, err)
		must(
			t,
			errors.Join(w.Append(&raftpb.HardState{Term: proto.Uint64(9), Commit: proto.Uint64(2)}, nil, true), w.Close()),
		)
		if err := Undo(options(disk, d)); err == nil || !strings.Contains(err.Error(), "has run since it was adopted") {
			t.Error(err)
		}
	}
}

// TestElsewhere checks that the adopted member is created in another directory, and the original is not
// moved.
func TestElsewhere(t *testing.T) {
	disk := etcd(t, good, outside)
	before := adopttest.Files(t, disk, "")
	o := options(disk, outside)
	o.To = "new/place"
	got, err := Run(t.Context(), o)
	must(t, err)
	if got.Original != outside {
		t.Errorf("Original = %+v, want %+v", got.Original, outside)
	}
	if a := look(t, disk, datadir.Of("new/place", "")); a.records != good.Records {
		t.Errorf("adopted member = %+v, want %d records", a, good.Records)
	}
	for name, content := range adopttest.Files(t, disk, "") {
		if !strings.HasPrefix(name, "new/") && before[name] != content {
			t.Errorf("%s changed, want files outside new/ untouched", name)
		}
	}
}
