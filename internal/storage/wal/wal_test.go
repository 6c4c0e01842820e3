package wal

import (
	"errors"
	"io/fs"
	"path"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

func TestRoundTripOverManySegments(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	w := mustCreate(t, opts)
	var want []*raftpb.Entry
	for i := base.Index(1); i <= 200; i += 4 {
		batch := entriesOf(i, i+3, 1+base.Term(i/50), 90)
		must(t, w.Append(state(uint64(1+i/50), 7, uint64(i)), batch, true))
		want = append(want, batch...)
	}
	conf := &raftpb.Entry{
		Index: ptr(uint64(201)),
		Term:  ptr(uint64(9)),
		Type:  raftpb.EntryConfChange.Enum(),
		Data:  []byte("conf"),
	}
	must(t, w.Append(state(9, 7, 200), []*raftpb.Entry{conf, entry(202, 9, 0)}, true))
	want = append(want, conf, entry(202, 9, 0))
	must(t, w.Close())

	infos, err := Segments(disk, testDir)
	must(t, err)
	if len(infos) < 4 {
		t.Fatalf("the log has %d segments, want at least 4", len(infos))
	}
	w, r := mustOpen(t, opts, Position{})
	wantEntries(t, r.Entries, want)
	wantState(t, r.HardState, state(9, 7, 200))
	if string(r.Metadata) != string(testMetadata()) {
		t.Fatalf("metadata = %x, want %x", r.Metadata, testMetadata())
	}
	if len(r.Snapshots) != 1 || r.Snapshots[0].Index != 0 || r.Snapshots[0].ConfState != nil {
		t.Fatalf("snapshots = %v, want only the empty one at index 0", r.Snapshots)
	}
	if w.FirstIndex() != 1 || w.LastIndex() != 202 {
		t.Fatalf("the log holds entries %d to %d, want 1 to 202", w.FirstIndex(), w.LastIndex())
	}
	for _, info := range infos {
		_, r := mustReopen(t, &w, opts, Position{Index: info.First, Term: termOf(want, info.First)})
		wantEntries(t, r.Entries, want[info.First:])
		wantState(t, r.HardState, state(9, 7, 200))
	}
}

// mustReopen closes and opens a log again.
func mustReopen(t testing.TB, w **WAL, opts Options, from Position) (*WAL, Replay) {
	t.Helper()
	must(t, (*w).Close())
	var r Replay
	*w, r = mustOpen(t, opts, from)
	return *w, r
}

func ptr[T any](v T) *T { return &v }

func termOf(ents []*raftpb.Entry, i base.Index) base.Term {
	if i == 0 {
		return 0
	}
	return base.Term(ents[i-1].GetTerm())
}

func TestLaterEntryOverridesEarlierOnes(t *testing.T) {
	opts := testOptions(newDisk(t))
	w := mustCreate(t, opts)
	must(t, w.Append(state(1, 1, 5), entriesOf(1, 60, 1, 100), true)) // ends in a second segment
	must(t, w.Append(state(2, 1, 5), entriesOf(61, 90, 1, 100), true))
	must(t, w.Append(state(3, 2, 9), entriesOf(10, 12, 3, 40), true)) // overrides entries of the first segment
	want := append(entriesOf(1, 9, 1, 100), entriesOf(10, 12, 3, 40)...)

	check := func(w *WAL) {
		t.Helper()
		if w.LastIndex() != 12 {
			t.Fatalf("LastIndex() = %d, want 12", w.LastIndex())
		}
		for i, term := range map[base.Index]base.Term{0: 0, 1: 1, 9: 1, 10: 3, 12: 3} {
			if got, err := w.Term(i); err != nil || got != term {
				t.Fatalf("Term(%d) = %d, %v; want %d, nil", i, got, err, term)
			}
		}
		if _, err := w.Term(13); !errors.Is(err, ErrUnavailable) {
			t.Fatalf("Term(13) error = %v, want ErrUnavailable", err)
		}
		got, err := w.ReadEntries(1, 13, 1<<20)
		must(t, err)
		wantEntries(t, got, want)
	}
	check(w)
	w, r := mustReopen(t, &w, opts, Position{})
	wantEntries(t, r.Entries, want)
	check(w)
	must(t, w.Append(nil, entriesOf(13, 14, 3, 1), true))
	_, r = mustReopen(t, &w, opts, Position{Index: 11, Term: 3})
	wantEntries(t, r.Entries, append(entriesOf(12, 12, 3, 40), entriesOf(13, 14, 3, 1)...))
}

func TestBatchThatDoesNotContinueTheLogIsRejected(t *testing.T) {
	opts := testOptions(newDisk(t))
	w := mustCreate(t, opts)
	must(t, w.Append(nil, entriesOf(1, 3, 1, 10), true))
	for name, batch := range map[string][]*raftpb.Entry{
		"gap before": entriesOf(5, 6, 1, 10),
		"index 0":    entriesOf(0, 1, 1, 10),
		"gap inside": {entry(4, 1, 1), entry(6, 1, 1)},
		"no term":    {entry(4, 0, 1)},
	} {
		if err := w.Append(nil, batch, true); !errors.Is(err, ErrOutOfOrder) {
			t.Fatalf("%s: Append = %v, want ErrOutOfOrder", name, err)
		}
	}
	must(t, w.Append(nil, entriesOf(4, 4, 1, 10), true))
	_, r := mustReopen(t, &w, opts, Position{})
	wantEntries(t, r.Entries, entriesOf(1, 4, 1, 10))
}

func TestOnlyNewsIsSynced(t *testing.T) {
	disk := newDisk(t)
	syncs := 0
	disk.OnOp(func(_ int, op memfs.Op, name string) {
		if op == memfs.OpSync && path.Ext(name) == ".wal" {
			syncs++
		}
	})
	opts := testOptions(disk)
	opts.SegmentBytes = 1 << 20
	w := mustCreate(t, opts)
	for _, step := range []struct {
		what string
		hs   *raftpb.HardState
		ents []*raftpb.Entry
		must bool
		want int
	}{
		{"term", state(1, 0, 0), nil, false, 1},
		{"vote", state(1, 3, 0), nil, false, 1},
		{"commit", state(1, 3, 1), nil, false, 0},
		{"the same", state(1, 3, 1), nil, false, 0},
		{"nothing", nil, nil, false, 0},
		{"empty state", state(0, 0, 0), nil, false, 0},
		{"entries", nil, entriesOf(1, 9, 1, 10), false, 1},
		{"all at once", state(2, 3, 5), entriesOf(10, 12, 2, 10), true, 1},
		{"asked for", state(2, 3, 6), nil, true, 1},
	} {
		syncs = 0
		must(t, w.Append(step.hs, step.ents, step.must))
		if syncs != step.want {
			t.Errorf("%s: %d syncs, want %d", step.what, syncs, step.want)
		}
	}
	syncs = 0
	must(t, w.SaveSnapshot(5, 1, voters(1)))
	if syncs != 1 {
		t.Errorf("SaveSnapshot synced %d times, want 1", syncs)
	}
	_, r := mustReopen(t, &w, opts, Position{})
	wantState(t, r.HardState, state(2, 3, 6))
}

// TestVoteOutlivesItsSegment checks that term and vote stay after the segment they were written to is
// released.
func TestVoteOutlivesItsSegment(t *testing.T) {
	for what, hs := range map[string]*raftpb.HardState{"none": nil, "empty": state(0, 0, 0), "the same": state(3, 2, 1)} {
		opts := testOptions(newDisk(t))
		opts.MaxFiles = 1
		w := mustCreate(t, opts)
		must(t, w.Append(state(3, 2, 1), entriesOf(1, 1, 3, 150), true))
		for i := base.Index(2); w.tail.seg.seq < 2; i++ {
			must(t, w.Append(hs, entriesOf(i, i, 3, 150), true))
		}
		must(t, w.ReleaseTo(w.LastIndex()))
		if w.FirstIndex() == 1 {
			t.Fatal("nothing was released")
		}
		if _, r := mustReopen(
			t,
			&w,
			opts,
			Position{Index: w.LastIndex(), Term: 3},
		); r.HardState.GetTerm() != 3 ||
			r.HardState.GetVote() != 2 {
			t.Errorf("batches with state %s: hard state = %v, want term 3 and vote 2", what, r.HardState)
		}
	}
}

func TestSnapshotRecordOfTheLogItself(t *testing.T) {
	opts := testOptions(newDisk(t))
	w := mustCreate(t, opts)
	must(t, w.Append(state(1, 1, 8), entriesOf(1, 10, 1, 10), true))
	must(t, w.SaveSnapshot(8, 1, voters(1, 2, 3)))
	must(t, w.Append(nil, entriesOf(11, 12, 1, 10), true))
	if w.FirstIndex() != 1 {
		t.Fatal("a local snapshot hides entries")
	}
	_, r := mustReopen(t, &w, opts, Position{Index: 8, Term: 1})
	wantEntries(t, r.Entries, entriesOf(9, 12, 1, 10))
	if n := len(r.Snapshots); n != 2 || r.Snapshots[1].Index != 8 || len(r.Snapshots[1].ConfState.Voters) != 3 {
		t.Fatalf("snapshots = %v, want 2, the second at index 8 with 3 voters", r.Snapshots)
	}
	if err := w.SaveSnapshot(9, 1, nil); err == nil {
		t.Fatal("etcd refuses a snapshot record without conf state, so must we")
	}
}

// TestSnapshotOfALeaderReplacesTheLog checks that the leader's snapshot replaces the log of a follower
// that is far behind or has entries that were never committed.
func TestSnapshotOfALeaderReplacesTheLog(t *testing.T) {
	for _, tc := range []struct {
		name  string
		index base.Index
	}{{"behind", 100}, {"conflicting", 7}} {
		t.Run(tc.name, func(t *testing.T) {
			opts := testOptions(newDisk(t))
			w := mustCreate(t, opts)
			must(t, w.Append(state(1, 1, 5), entriesOf(1, 10, 1, 10), true))
			must(t, w.SaveSnapshot(tc.index, 4, voters(1)))
			if w.FirstIndex() != tc.index+1 || w.LastIndex() != tc.index {
				t.Fatalf("the log holds entries %d to %d, want it empty after index %d",
					w.FirstIndex(), w.LastIndex(), tc.index)
			}
			from := Position{Index: tc.index, Term: 4}
			w, r := mustReopen(t, &w, opts, from)
			wantEntries(t, r.Entries, nil)
			next := entriesOf(tc.index+1, tc.index+3, 4, 10)
			must(t, w.Append(state(4, 0, uint64(tc.index)), next, true))
			_, r = mustReopen(t, &w, opts, from)
			wantEntries(t, r.Entries, next)
			must(t, w.Close())
			// The log does not continue the older state.
			var damage *CorruptError
			if _, _, err := Open(opts, Position{Index: 5, Term: 1}); !errors.As(err, &damage) {
				t.Fatalf("Open of a log with a gap: error = %v, want a CorruptError", err)
			}
		})
	}
}

// TestStateNewerThanTheLogReplacesIt covers a member that installed a leader's snapshot and stopped
// before recording it in the log.
func TestStateNewerThanTheLogReplacesIt(t *testing.T) {
	for _, from := range []Position{
		{Index: 100, Term: 4, ConfState: voters(1)}, // newer than the log
		{Index: 7, Term: 4, ConfState: voters(1)},   // contradicts it
	} {
		opts := testOptions(newDisk(t))
		w := mustCreate(t, opts)
		must(t, w.Append(state(1, 1, 5), entriesOf(1, 10, 1, 10), true))
		w, r := mustReopen(t, &w, opts, from)
		wantEntries(t, r.Entries, nil)
		if term, err := w.Term(from.Index); err != nil || term != 4 || w.LastIndex() != from.Index {
			t.Fatalf("Term = %d, %v with last index %d; want 4, nil with last index %d",
				term, err, w.LastIndex(), from.Index)
		}
		must(t, w.Append(nil, entriesOf(from.Index+1, from.Index+1, 4, 10), true))
		_, r = mustReopen(t, &w, opts, from)
		wantEntries(t, r.Entries, entriesOf(from.Index+1, from.Index+1, 4, 10))
		if n := len(r.Snapshots); n != 2 || r.Snapshots[1].Index != from.Index {
			t.Fatalf("snapshots = %v, want 2, the second at index %d", r.Snapshots, from.Index)
		}
	}
}

func TestSnapshotRecordOfAnotherTermIsDamage(t *testing.T) {
	opts := testOptions(newDisk(t))
	w := mustCreate(t, opts)
	must(t, w.Append(state(1, 1, 5), entriesOf(1, 10, 1, 10), true))
	must(t, w.SaveSnapshot(5, 1, voters(1)))
	must(t, w.Close())
	var damage *CorruptError
	if _, _, err := Open(opts, Position{Index: 5, Term: 2}); !errors.As(err, &damage) || damage.Hint == "" {
		t.Fatalf("Open error = %v, want a CorruptError with a hint", err)
	}
}

// mountFS refuses to rename or remove the log's directory, as Linux does for a mount
// point.
type mountFS struct{ vfs.FS }

var errBusy = errors.New("device or resource busy")

func (f mountFS) Remove(name string) error {
	if name == testDir {
		return errBusy
	}
	return f.FS.Remove(name)
}

func (f mountFS) RemoveAll(name string) error {
	if name == testDir {
		return errBusy
	}
	return f.FS.RemoveAll(name)
}

func (f mountFS) Rename(from, to string) error {
	if from == testDir || to == testDir {
		return errBusy
	}
	return f.FS.Rename(from, to)
}

// TestCreateInRootOfDisk checks that the log's directory may be a mount point that contains other files,
// and that those files are left alone.
func TestCreateInRootOfDisk(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	opts.FS = mountFS{disk}
	must(t, disk.MkdirAll(testDir+"/lost+found"))
	w := mustCreate(t, opts)
	must(t, w.Append(state(1, 1, 0), entriesOf(1, 2, 1, 300), true))
	must(t, w.Close())
	_, r := mustOpen(t, opts, Position{})
	wantEntries(t, r.Entries, entriesOf(1, 2, 1, 300))
	if _, err := disk.Stat(testDir + "/lost+found"); err != nil {
		t.Error(err)
	}
}

func TestCreateRejectsWhatIsThere(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	must(t, disk.MkdirAll(testDir))
	writeFile(t, disk, testDir+"/first.tmp", []byte("left by an interrupted Create"))
	w := mustCreate(t, opts)
	must(t, w.Close())
	if _, err := Create(opts, testMetadata()); !errors.Is(err, fs.ErrExist) {
		t.Fatalf("Create over an existing log: error = %v, want fs.ErrExist", err)
	}
	if !Exist(disk, testDir) || Exist(disk, "member") {
		t.Fatal("want Exist to be true for the log directory and false for \"member\"")
	}
	names, err := disk.List(testDir)
	must(t, err)
	if len(names) != 1 || names[0] != "0000000000000000-0000000000000000.wal" {
		t.Fatalf("the directory holds %v, want only the first segment", names)
	}
}

func TestSecondUserIsRejected(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	w := mustCreate(t, opts)
	awaitSpare(w)
	if _, _, err := Open(opts, Position{}); !errors.Is(err, vfs.ErrLocked) {
		t.Fatalf("second Open: error = %v, want ErrLocked", err)
	}
	if _, err := disk.Stat(testDir + "/0.tmp"); err != nil {
		t.Fatalf("the second user took the first one's spare: %v", err)
	}
	must(t, w.Append(nil, entriesOf(1, 1, 1, 10), true))
}

func TestMissingSegmentIsNamed(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	w := mustCreate(t, opts)
	for i := base.Index(1); i < 150; i++ {
		must(t, w.Append(nil, entriesOf(i, i, 1, 90), true))
	}
	must(t, w.Close())
	infos, err := Segments(disk, testDir)
	must(t, err)
	must(t, disk.Remove(path.Join(testDir, infos[1].Name)))
	var damage *CorruptError
	if _, _, err := Open(opts, Position{}); !errors.As(err, &damage) {
		t.Fatalf("Open of a log with a gap: error = %v, want a CorruptError", err)
	}
	if _, err := Verify(disk, testDir, nil); !errors.As(err, &damage) {
		t.Fatalf("Verify of a log with a gap: error = %v, want a CorruptError", err)
	}
	_, r := mustOpen(t, opts, Position{Index: infos[2].First, Term: 1})
	if len(r.Entries) == 0 {
		t.Fatal("the rest of the log cannot be read")
	}
	must(t, disk.Remove(path.Join(testDir, infos[0].Name)))
	if _, _, err := Open(opts, Position{Index: 3, Term: 1}); !errors.As(err, &damage) {
		t.Fatalf("Open without the first segment: error = %v, want a CorruptError", err)
	}
}

func TestClosedLogRejects(t *testing.T) {
	w := mustCreate(t, testOptions(newDisk(t)))
	must(t, w.Append(nil, entriesOf(1, 2, 1, 10), true))
	must(t, w.Close())
	must(t, w.Close())
	if err := w.Append(nil, entriesOf(3, 3, 1, 10), true); !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
	if err := w.SaveSnapshot(1, 1, voters(1)); !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
	if _, err := w.ReadEntries(1, 2, 100); !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
	if err := w.SpaceOK(); !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
}
