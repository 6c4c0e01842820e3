package wal

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/testing/fakeclock"
)

// TestFullDiskIsSeenOneSegmentAhead fills the disk. SpaceOK must fail while entries still
// fit, Append must then fail without harm, and both must work again once space is freed.
func TestFullDiskIsSeenOneSegmentAhead(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	opts.SegmentBytes = 32 << 10
	clk := opts.Clock.(*fakeclock.Clock)
	w := mustCreate(t, opts)
	awaitSpare(w)
	must(t, w.SpaceOK())
	disk.SetQuota(disk.UsedBytes()) // enough for the current segment and the spare

	last := base.Index(0)
	put := func(n int) error {
		err := w.Append(state(1, 1, uint64(last)), entriesOf(last+1, last+1, 1, n), true)
		if err == nil {
			last++
		}
		return err
	}
	for w.tail.seg.seq == 0 {
		must(t, put(1000))
	}
	awaitSpare(w)
	if err := w.SpaceOK(); !errors.Is(err, vfs.ErrNoSpace) || errors.Is(err, ErrFailed) {
		t.Fatalf("SpaceOK on a full disk = %v, want ErrNoSpace and not ErrFailed", err)
	}
	fitted := 0
	var err error
	for err = put(1000); err == nil; err = put(1000) {
		fitted++
	}
	if !errors.Is(err, vfs.ErrNoSpace) || errors.Is(err, ErrFailed) {
		t.Fatalf("Append on a full disk = %v, want ErrNoSpace and not ErrFailed", err)
	}
	if fitted < 25 {
		t.Fatalf("only %d entries fit after the warning, want at least 25", fitted)
	}
	must(t, put(1)) // a smaller one still fits
	got, err := w.ReadEntries(1, last+1, 1<<30)
	must(t, err)
	if len(got) != int(last) {
		t.Fatalf("%d entries, want %d", len(got), last)
	}

	disk.SetQuota(0)
	if err := w.SpaceOK(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("SpaceOK before the retry interval = %v, want ErrNoSpace", err)
	}
	awaitSpare(w)
	clk.Advance(time.Second)
	if err := w.SpaceOK(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("SpaceOK just after the retry started = %v, want ErrNoSpace", err)
	}
	awaitSpare(w)
	must(t, w.SpaceOK())
	for seq := w.tail.seg.seq; w.tail.seg.seq < seq+2; {
		must(t, put(1000))
	}
	_, r := mustReopen(t, &w, opts, Position{})
	if len(r.Entries) != int(last) {
		t.Fatalf("%d entries after all, want %d", len(r.Entries), last)
	}
}

// TestSpaceIsKnownOnlyWhenTheSpareIsMade checks that after a switch to the next segment, SpaceOK waits
// until the new spare exists, however long that takes.
func TestSpaceIsKnownOnlyWhenTheSpareIsMade(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	held := &heldFS{FS: disk, started: make(chan struct{}, 1), goOn: make(chan struct{})}
	opts.FS = held
	w := mustCreate(t, opts)
	awaitSpare(w)
	must(t, w.SpaceOK())
	held.hold.Store(true)
	last := base.Index(0)
	for w.tail.seg.seq == 0 {
		must(t, w.Append(state(1, 1, uint64(last)), entriesOf(last+1, last+1, 1, 1000), true))
		last++
	}
	<-held.started // the next spare is being created
	result := make(chan error, 1)
	go func() { result <- w.SpaceOK() }()
	select {
	case err := <-result:
		t.Fatalf("SpaceOK returned %v before the free space was known, want it to wait", err)
	default:
	}
	disk.SetQuota(disk.UsedBytes())
	close(held.goOn)
	if err := <-result; !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("SpaceOK on a full disk = %v, want ErrNoSpace", err)
	}
	disk.SetQuota(0)
	must(t, w.Close())
	if err := w.spare.check(); !errors.Is(err, ErrClosed) {
		t.Fatalf("spare.check() after Close = %v, want ErrClosed", err)
	}
}

// TestFreeSpace checks that the bytes that FreeSpace reports fit even on a full disk, and that deleting
// released segments frees space.
func TestFreeSpace(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	opts.SegmentBytes = 32 << 10
	w := mustCreate(t, opts)
	if !w.AwaitSpace() {
		t.Fatal("no next segment on an empty disk")
	}
	if bytes, ahead := w.FreeSpace(); !ahead || bytes < opts.SegmentBytes || bytes > 2*opts.SegmentBytes {
		t.Fatalf("Room = %d, %v; want between one and two segments, true", bytes, ahead)
	}
	disk.SetQuota(disk.UsedBytes())
	last := base.Index(0)
	for {
		w.AwaitSpace()
		if bytes, _ := w.FreeSpace(); bytes < 1100 {
			break
		}
		must(t, w.Append(state(1, 1, uint64(last)), entriesOf(last+1, last+1, 1, 1000), true))
		last++
	}
	if last < 50 || w.AwaitSpace() {
		t.Fatalf("%d entries fit and AwaitSpace = %v; want at least 50 and false", last, w.AwaitSpace())
	}
	for range 20 { // the reserve
		must(t, w.SaveSnapshot(last, 1, voters(1)))
	}
	must(t, w.ReleaseTo(last))
	must(t, w.PurgeReleased())
	if !w.AwaitSpace() {
		t.Fatal("no next segment where one was deleted")
	}
}

// TestSegmentsGrow checks that segments begin small and grow to their full size, even across a
// restart; on a small disk they stay small.
func TestSegmentsGrow(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	opts.SegmentBytes, opts.FirstBytes = 128<<10, 8<<10
	w := mustCreate(t, opts)
	last := base.Index(0)
	// fill appends entries until the next segment begins, and returns that segment's size.
	fill := func() int64 {
		for seq := w.tail.seg.seq; w.tail.seg.seq == seq; last++ {
			must(t, w.Append(state(1, 1, uint64(last)), entriesOf(last+1, last+1, 1, 1000), true))
		}
		return w.tail.capacity
	}
	awaitSpare(w)
	if used := disk.UsedBytes(); used > 3*opts.FirstBytes+8<<10 {
		t.Fatalf("a new log uses %d bytes, want at most %d", used, 3*opts.FirstBytes+8<<10)
	}
	for _, want := range []int64{16 << 10, 32 << 10} {
		if got := fill(); got != want {
			t.Fatalf("a segment of %d bytes, want %d", got, want)
		}
	}
	w, r := mustReopen(t, &w, opts, Position{})
	wantEntries(t, r.Entries, entriesOf(1, last, 1, 1000))
	for _, want := range []int64{64 << 10, 128 << 10, 128 << 10} {
		if got := fill(); got != want {
			t.Fatalf("after a restart a segment of %d bytes, want %d", got, want)
		}
	}
	awaitSpare(w)
	disk.SetQuota(disk.UsedBytes() + 300<<10)
	fill() // the spare was created before
	if got := fill(); got > 300<<10/freeShare || got < opts.FirstBytes {
		t.Fatalf("the segment has %d bytes with %d free, want %d to %d",
			got, 300<<10, opts.FirstBytes, 300<<10/freeShare)
	}
	for w.SpaceOK() == nil {
		fill()
	}
	if free, err := disk.FreeBytes(testDir); err != nil || free >= opts.FirstBytes {
		t.Fatalf("FreeBytes = %d, %v; want less than the smallest segment", free, err)
	}
}

// TestSameSnapshotAgain checks that a repeated checkpoint uses no space.
func TestSameSnapshotAgain(t *testing.T) {
	opts := testOptions(newDisk(t))
	w := mustCreate(t, opts)
	must(t, w.Append(nil, entriesOf(1, 3, 1, 10), true))
	must(t, w.SaveSnapshot(2, 1, voters(1)))
	w.AwaitSpace() // otherwise it grows meanwhile
	before, _ := w.FreeSpace()
	must(t, w.SaveSnapshot(2, 1, voters(1)))
	if after, _ := w.FreeSpace(); after != before {
		t.Fatalf("Room = %d after repeating a snapshot, want %d", after, before)
	}
	must(t, w.SaveSnapshot(3, 1, voters(1)))
	_, r := mustReopen(t, &w, opts, Position{Index: 3, Term: 1})
	if n := len(r.Snapshots); n != 3 {
		t.Fatalf("got %d snapshot records, want 3", n)
	}
}

// heldFS can delay the creation of spares.
type heldFS struct {
	vfs.FS
	hold    atomic.Bool
	started chan struct{}
	goOn    chan struct{}
}

func (h *heldFS) Create(name string) (vfs.File, error) {
	if strings.HasSuffix(name, spareSuffix) && h.hold.Load() {
		h.started <- struct{}{}
		<-h.goOn
	}
	return h.FS.Create(name)
}

func TestBatchLargerThanASegment(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	w := mustCreate(t, opts)
	must(t, w.Append(state(1, 1, 0), entriesOf(1, 30, 1, 1000), true)) // into an empty segment
	must(t, w.Append(state(1, 1, 9), entriesOf(31, 60, 1, 1000), true))
	must(t, w.Append(state(1, 1, 50), entriesOf(61, 61, 1, 1), true))
	_, r := mustReopen(t, &w, opts, Position{})
	wantEntries(t, r.Entries, append(entriesOf(1, 60, 1, 1000), entry(61, 1, 1)))
}

func TestStorageFaultIsFinal(t *testing.T) {
	cause := errors.New("the drive is gone")
	for _, tc := range []struct {
		name string
		op   memfs.Op
		file string
		seq  uint64 // the current segment when it happens
	}{
		{"write", memfs.OpWrite, "*.wal", 0},
		{"sync", memfs.OpSync, "*.wal", 0},
		{"cut: truncate", memfs.OpTruncate, "*.wal", 0},
		{"cut: head", memfs.OpWrite, "*.tmp", 0},
		{"cut: sync of the head", memfs.OpSync, "*.tmp", 0},
		{"cut: rename", memfs.OpRename, "*.wal", 0},
		{"cut: directory", memfs.OpSyncDir, "wal", 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			disk := newDisk(t)
			faulty := memfs.NewFaulty(disk)
			opts := testOptions(faulty)
			w := mustCreate(t, opts)
			must(t, w.Append(state(1, 1, 0), entriesOf(1, 1, 1, 100), true))
			awaitSpare(w)
			times := 1
			if strings.HasSuffix(tc.file, ".tmp") {
				times = 1000 // the spare is filled in the background, which may fail some of them
			}
			rule := faulty.Inject(memfs.Rule{Op: tc.op, Name: tc.file, Times: times, Err: cause})
			var err error
			last := base.Index(1)
			for err == nil && w.tail.seg.seq == 0 {
				if err = w.Append(nil, entriesOf(last+1, last+1, 1, 600), true); err == nil {
					last++
				}
			}
			if !errors.Is(err, ErrFailed) || !errors.Is(err, cause) || rule.Hits() < 1 || rule.Hits() > times {
				t.Fatalf("got %v after %d faults, want ErrFailed wrapping the cause after 1 to %d",
					err, rule.Hits(), times)
			}
			ops := disk.Ops()
			if err := w.Append(
				nil,
				entriesOf(last+1, last+1, 1, 1),
				true,
			); !errors.Is(err, ErrFailed) ||
				!errors.Is(err, cause) {
				t.Fatalf("Append after a failure = %v, want ErrFailed wrapping the cause", err)
			}
			if err := w.SaveSnapshot(1, 1, voters(1)); !errors.Is(err, ErrFailed) {
				t.Fatalf("SaveSnapshot after a failure = %v, want ErrFailed", err)
			}
			if err := w.SpaceOK(); !errors.Is(err, ErrFailed) {
				t.Fatalf("SpaceOK after a failure = %v, want ErrFailed", err)
			}
			awaitSpare(w)
			if tc.seq == 0 && tc.op != memfs.OpSyncDir && tc.op&(memfs.OpWrite|memfs.OpSync) != 0 && tc.file == "*.wal" &&
				disk.Ops() != ops {
				t.Fatal("the disk was touched after the failure")
			}
			got, err := w.ReadEntries(1, last+1, 1<<20)
			must(t, err)
			wantEntries(t, got[:1], entriesOf(1, 1, 1, 100))
			_ = w.Close()

			opts.FS = disk.Crash(memfs.CrashLose, 1)
			_, r := mustOpen(t, opts, Position{})
			if len(r.Entries) != int(last) {
				t.Fatalf("recovered %d entries, want the %d that were acknowledged", len(r.Entries), last)
			}
		})
	}
}

// TestLogGrowsWithoutASpare checks that the current segment grows if there is no next segment, so that a
// member that briefly runs out of file descriptors keeps running.
func TestLogGrowsWithoutASpare(t *testing.T) {
	disk := newDisk(t)
	faulty := memfs.NewFaulty(disk)
	cause := errors.New("too many open files")
	rule := faulty.Inject(memfs.Rule{Op: memfs.OpCreate, Name: "0.tmp", Err: cause})
	opts := testOptions(faulty)
	w := mustCreate(t, opts)
	awaitSpare(w)
	if err := w.SpaceOK(); !errors.Is(err, cause) {
		t.Fatalf("SpaceOK() = %v, want %v", err, cause)
	}
	must(t, w.Append(state(1, 1, 0), entriesOf(1, 4, 1, 600), true))
	must(t, w.Append(state(1, 1, 0), entriesOf(5, 9, 1, 600), true))
	if w.tail.seg.seq != 0 {
		t.Fatal("the log started a new segment without a spare file")
	}
	rule.Remove()
	must(t, w.Append(state(1, 1, 0), entriesOf(10, 10, 1, 600), true))
	if w.tail.seg.seq != 1 {
		t.Fatal("no cut although a spare can be made")
	}
	_, r := mustReopen(t, &w, opts, Position{})
	wantEntries(t, r.Entries, entriesOf(1, 10, 1, 600))
}

// TestSpareIsFilledAhead checks that zeros written ahead never overwrite records. It appends while
// spares of several chunks are being filled.
func TestSpareIsFilledAhead(t *testing.T) {
	disk := newDisk(t)
	opts := testOptions(disk)
	opts.SegmentBytes = 5*fillChunkBytes + 100
	w := mustCreate(t, opts)
	var last base.Index
	for w.tail.seg.seq < 4 {
		must(t, w.Append(nil, entriesOf(last+1, last+1, 1, 6000), true))
		last++
	}
	got, err := w.ReadEntries(1, last+1, 1<<40)
	must(t, err)
	wantEntries(t, got, entriesOf(1, last, 1, 6000))
	_, r := mustReopen(t, &w, opts, Position{})
	wantEntries(t, r.Entries, got)
}

// With small batches, zero-filling keeps pace with the log: halfway through a segment, half of the spare is filled.
func TestSpareIsFilledOnlyForSmallBatches(t *testing.T) {
	for bytes, want := range map[int]int64{fillBelowBytes / 2: 4 * fillChunkBytes, 2 * fillBelowBytes: 0} {
		opts := testOptions(newDisk(t))
		opts.SegmentBytes = DefaultFirstBytes
		opts.FirstBytes = DefaultFirstBytes
		w := mustCreate(t, opts)
		awaitSpare(w)
		for i := base.Index(1); w.tail.off < w.tail.capacity*3/4; i++ {
			must(t, w.Append(nil, entriesOf(i, i, 1, bytes), true))
		}
		w.spare.state.Lock()
		for w.spare.state.filling {
			w.spare.state.changed.Wait()
		}
		got := w.spare.state.filled
		w.spare.state.Unlock()
		if got != want {
			t.Errorf("batches of %d bytes: %d bytes of zeros, want %d", bytes, got, want)
		}
	}
}

func TestFailedFillIsNotUsed(t *testing.T) {
	disk := newDisk(t)
	faulty := memfs.NewFaulty(disk)
	opts := testOptions(faulty)
	w := mustCreate(t, opts)
	awaitSpare(w)
	rule := faulty.Inject(memfs.Rule{Op: memfs.OpSync, Name: "0.tmp", Times: 1, Err: errors.New("bad block")})
	must(t, w.Append(nil, entriesOf(1, 5, 1, 500), true)) // past the middle
	last := base.Index(5)
	w.spare.state.Lock()
	for w.spare.state.phase != failed {
		w.spare.state.changed.Wait()
	}
	w.spare.state.Unlock()
	if err := w.SpaceOK(); err == nil || rule.Hits() != 1 {
		t.Fatalf("SpaceOK() = %v after %d faults, want an error after 1", err, rule.Hits())
	}
	for w.tail.seg.seq < 2 {
		must(t, w.Append(nil, entriesOf(last+1, last+1, 1, 500), true))
		last++
	}
	awaitSpare(w)
	must(t, w.SpaceOK())
	_, r := mustReopen(t, &w, opts, Position{})
	wantEntries(t, r.Entries, entriesOf(1, last, 1, 500))
}

// TestFailedSyncWritesAgain checks that after a failed sync the batch is written again, so that its pages
// are dirty when the next process syncs.
func TestFailedSyncWritesAgain(t *testing.T) {
	disk := memfs.NewMem()
	faulty := memfs.NewFaulty(disk)
	w, err := Create(Options{FS: faulty, Dir: testDir}, nil)
	must(t, err)
	must(t, w.Append(nil, marked(1, 2), true))
	var writes []string
	disk.OnWrite(func(name string, b []byte) {
		if strings.HasSuffix(name, ".wal") {
			writes = append(writes, string(b))
		}
	})
	faulty.Inject(memfs.Rule{Op: memfs.OpSync, Name: "*.wal", Err: errors.New("input/output error")})
	if err := w.Append(nil, marked(3, 4), true); err == nil || len(writes) != 2 || writes[0] != writes[1] {
		t.Fatalf("Append = %v after writes %q, want an error after two identical writes", err, writes)
	}
	_ = w.Close() // it has failed
	if _, _, err := Open(
		Options{FS: faulty, Dir: testDir},
		Position{},
	); err == nil || len(writes) != 3 ||
		!strings.HasSuffix(writes[2], writes[0]) {
		t.Errorf("Open returned %v after writes %q, want an error after a third write that repeats the first",
			err, writes)
	}
}
