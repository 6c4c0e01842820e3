package checkpointer

import (
	"context"
	"fmt"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/fakeclock"
)

// fixture is a Manager with real logs on a simulated disk. It stands in for the member and all other
// dependencies of the Manager. The test itself acts as the apply goroutine.
type fixture struct {
	*Manager
	t       *testing.T
	disk    *memfs.Mem
	applied base.Index
	log     *revlog.Log
	held    bool       // whether the raft log is held for a member that is catching up
	full    error      // set while the disk is full
	first   base.Index // the first entry that raft has not discarded
	onLog   func()     // called when something is to run on the log goroutine
}

func newFixture(t *testing.T) *fixture {
	disk, clk := memfs.NewMem(), fakeclock.New(time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC))
	for _, d := range []string{"m", "m/snap"} {
		must(t, disk.MkdirAll(d))
		must(t, disk.SyncDir(path.Dir(d)))
	}
	f := &fixture{t: t, disk: disk, onLog: func() {}}
	f.log = f.newLog("revlog")
	kv, err := mvcc.Open(mvcc.Config{Log: f.log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	t.Cleanup(kv.Close)
	w, err := wal.Create(wal.Options{FS: disk, Dir: "m/wal", Clock: clk, SegmentBytes: 64 << 10}, []byte("meta"))
	must(t, err)
	t.Cleanup(func() { must(t, w.Close()) })
	life := lifecycle.New(clk)
	t.Cleanup(life.Stop)
	f.Manager = New(Config{
		Member: f, Describe: f.Describe,
		Replica:   f,
		Space:     f,
		Compactor: f,
		WAL:       w,
		FS:        disk,
		Dir:       "m/snap",
		Machine: &state.Machine{
			KV:      kv,
			Leases:  lease.NewStore(2),
			Members: membership.NewStore(1),
			Alarms:  alarm.NewStore(),
			Auth:    auth.NewStore(),
		},
		HoldsLog: func(base.Index) bool { return f.held },
		Policy:   Policy{Entries: 1000, Bytes: 1 << 30},
		Clock:    clk,
		Life:     life,
		Logger:   zap.NewNop(),
		Metrics:  f,
	})
	return f
}

func (f *fixture) newLog(dir string) *revlog.Log {
	log, err := revlog.Create(
		revlog.Options{
			FS:           f.disk,
			Dir:          "m/" + dir,
			Clock:        fakeclock.New(time.Time{}),
			SegmentBytes: 32 << 10,
			TailBytes:    4 << 10,
		},
	)
	must(f.t, err)
	f.t.Cleanup(func() { must(f.t, log.Close()) })
	return log
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) Applied() base.Index                       { return f.applied }
func (f *fixture) OnApply(_ context.Context, g func()) error { g(); return nil }
func (f *fixture) Log() *revlog.Log                          { return f.log }
func (f *fixture) Failed(err error)                          { f.t.Error(err) }
func (f *fixture) OnLog(g func() error) error                { f.onLog(); return g() }
func (f *fixture) Compact(first base.Index) error            { f.first = first; return nil }
func (f *fixture) OK() error                                 { return f.full }
func (f *fixture) Measure()                                  {}
func (f *fixture) HistoryFrom() int64                        { return 0 }
func (f *fixture) UnderWay() bool                            { return false }
func (f *fixture) Finished() int64                           { return mvcc.NeverCompacted }
func (f *fixture) CheckpointTaken(time.Duration)             {}
func (f *fixture) CheckpointEncodeTook(time.Duration)        {}
func (f *fixture) CheckpointSyncTook(time.Duration)          {}

func (f *fixture) Describe(pos mvcc.Position, conf *pb.ConfState) (ck checkpoint.Checkpoint, err error) {
	ck = checkpoint.Checkpoint{
		Applied:          f.applied,
		AppliedTerm:      1,
		Revision:         pos.Revision,
		CompactRev:       pos.CompactRev,
		ScheduledCompact: pos.Scheduled,
	}
	if ck.ConfState, err = proto.Marshal(conf); err == nil {
		ck.Sections, err = f.cfg.Machine.Sections(pos.HashCache)
	}
	return ck, err
}

func (f *fixture) onDisk() []base.Index {
	f.t.Helper()
	indexes, err := checkpoint.List(f.disk, "m/snap")
	must(f.t, err)
	return indexes
}

// TestSameCheckpointAgain checks that a checkpoint at the same entry as the newest checkpoint replaces it, and that
// the files needed by the older checkpoint are kept.
func TestSameCheckpointAgain(t *testing.T) {
	f := newFixture(t)
	for _, f.applied = range []base.Index{1, 2, 2} {
		must(t, f.take(Keep))
	}
	var known []base.Index
	for _, k := range slices.Backward(f.kept) {
		known = append(known, k.Applied)
	}
	if len(known) != Keep || !slices.Equal(known, f.onDisk()) {
		t.Errorf("files are kept for checkpoints %d, want the %d checkpoints on disk, %d", known, Keep, f.onDisk())
	}
}

// TestReplacedWhileTaken checks that a checkpoint that was captured before a snapshot was installed is
// not written.
func TestReplacedWhileTaken(t *testing.T) {
	f := newFixture(t)
	f.applied = 1
	c := f.capture()
	received := &checkpoint.Checkpoint{Applied: 9}
	must(t, f.Replace(received, Kept{Applied: 9}, func() error {
		f.log = f.newLog("received")
		return nil
	}))
	must(t, f.store(&c, Keep))
	if got := f.onDisk(); len(got) != 0 {
		t.Errorf("checkpoints on disk = %d, want none", got)
	}
	if len(f.kept) != 1 || f.kept[0].Applied != 9 {
		t.Errorf("files are kept for %+v, want only the checkpoint at index 9", f.kept)
	}
}

// TestReplacedWhileRecorded checks that the raft log does not record a checkpoint whose state was replaced.
func TestReplacedWhileRecorded(t *testing.T) {
	f := newFixture(t)
	f.applied = 1
	f.onLog = func() { f.log = f.newLog("received") }
	must(t, f.take(Keep))
	sum, err := wal.Verify(f.disk, "m/wal", nil)
	must(t, err)
	for _, s := range sum.Snapshots {
		if s.Index == 1 {
			t.Error("the raft log names a checkpoint of a state that is not in use")
		}
	}
}

// rewrite turns everything written so far into dead data, and lets the revision log rewrite its segments.
func (f *fixture) rewrite() {
	kv := f.cfg.Machine.KV
	for range 100 {
		tx := kv.Begin()
		must(f.t, tx.Put([]byte("k"), make([]byte, 1000), 0))
		tx.End()
	}
	kv.Publish()
	must(f.t, kv.Compact(kv.Revision()))
	for more := true; more; {
		var err error
		more, err = kv.CompactStep(1000)
		must(f.t, err)
	}
	for more := true; more; {
		var err error
		more, err = f.log.Reclaim(f.t.Context(), 0.1, nil)
		must(f.t, err)
	}
}

// TestAllKeptAreWhole checks that after a power cut each checkpoint on disk still has its segments, even if
// they have been rewritten since, and the raft log that follows it.
func TestAllKeptAreWhole(t *testing.T) {
	f := newFixture(t)
	for _, f.applied = range []base.Index{1, 2, 3} {
		f.rewrite()
		must(t, f.take(Keep))
	}
	for _, k := range f.kept {
		for _, mode := range []memfs.CrashMode{memfs.CrashLose, memfs.CrashKeep} {
			disk := f.disk.CrashClone(mode, 0)
			log, err := revlog.Open(
				revlog.Options{FS: disk, Dir: "m/revlog", SegmentBytes: 32 << 10, TailBytes: 4 << 10},
				k.Manifest,
			)
			if err != nil {
				t.Errorf("checkpoint %d, the disk may %v what was not synced: %v", k.Applied, mode, err)
				continue
			}
			must(t, log.Close())
		}
	}
	if f.first != 2 {
		t.Errorf("first index of the raft log = %d, want 2, the index of the older checkpoint", f.first)
	}
}

// TestNewestStaysWhole checks that a checkpoint's segments are kept until the next checkpoint is on disk, even
// if the checkpoint came from a received snapshot or the raft log has not recorded it.
func TestNewestStaysWhole(t *testing.T) {
	for _, received := range []bool{true, false} {
		t.Run(fmt.Sprint("received ", received), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.rewrite()
				f.applied = 1
				c := f.capture()
				if received {
					must(t, f.log.SyncTo(c.manifest))
					must(t, f.Replace(&c.ck, Kept{1, c.manifest}, func() error { return nil }))
				} else {
					must(t, f.makeDurable(&c))
				}
				f.rewrite()
				f.cfg.Machine.KV.Renew()
				f.cfg.Machine.KV.Publish()
				f.capture()
				synctest.Wait() // for deletions
				log, err := revlog.Open(
					revlog.Options{FS: f.disk.CrashClone(memfs.CrashKill, 0), Dir: "m/revlog", SegmentBytes: 32 << 10},
					c.manifest,
				)
				must(t, err)
				must(t, log.Close())
			})
		})
	}
}

// TestRaftLogHeld checks that the raft log is kept for members that are catching up, unless the disk is full.
func TestRaftLogHeld(t *testing.T) {
	f := newFixture(t)
	f.cfg.CatchUpEntries = 50
	for _, c := range []struct {
		held  bool
		full  error
		first base.Index
	}{{false, nil, 50}, {true, nil, 50}, {false, nil, 200}, {true, vfs.ErrNoSpace, 400}} {
		f.held, f.full = c.held, c.full
		f.applied += 100
		must(t, f.take(Keep))
		if f.full != nil {
			must(t, f.take(1))
		}
		if f.first != c.first {
			t.Errorf("%+v: first index of the raft log = %d, want %d", c, f.first, c.first)
		}
	}
}

// TestMayFreeSpace checks that a checkpoint taken because the disk is full is repeated once entries have been
// applied, or after a while because files may have been deleted.
func TestMayFreeSpace(t *testing.T) {
	f := newFixture(t)
	f.applied = 5
	for _, c := range []struct {
		name string
		pace pace
		want bool
	}{
		{"never taken", pace{}, true},
		{"taken for another reason", pace{applied: 5, last: f.cfg.Clock.Now()}, true},
		{"just taken", pace{full: true, applied: 5, last: f.cfg.Clock.Now()}, false},
		{"applied since", pace{full: true, applied: 4, last: f.cfg.Clock.Now()}, true},
		{"a while ago", pace{full: true, applied: 5, last: f.cfg.Clock.Now().Add(-retryPause)}, true},
	} {
		f.pace = c.pace
		if f.mayMakeSpace() != c.want {
			t.Errorf("%s: mayMakeSpace = %v, want %v", c.name, !c.want, c.want)
		}
	}
}

// TestAwaitSpace checks that a caller that needs free space waits for the checkpoint that frees the space, not for a
// checkpoint that is already in progress.
func TestAwaitSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.applied = 1
		goOn := make(chan struct{})
		defer close(goOn)
		f.onLog = func() { <-goOn } // blocks each checkpoint
		f.cfg.Life.Go("checkpointer", f.Run)
		f.Request()
		synctest.Wait()
		waited := make(chan struct{})
		go func() { f.AwaitSpace(t.Context(), time.Hour); close(waited) }()
		for _, over := range []bool{false, true} {
			synctest.Wait()
			goOn <- struct{}{}
			synctest.Wait()
			select {
			case <-waited:
				if !over {
					t.Fatal("AwaitSpace returned before the checkpoint that frees space was taken")
				}
			default:
				if over {
					t.Fatal("AwaitSpace still waits after the checkpoint that frees space was taken")
				}
			}
		}
	})
}

// TestRaftLogGetsASpare checks that when both the disk and the raft log are full, the raft log gets the space
// of one of the revision log's spare files.
func TestRaftLogGetsASpare(t *testing.T) {
	f := newFixture(t)
	small := wal.Options{FS: f.disk, Dir: "m/small", Clock: f.cfg.Clock, SegmentBytes: 32 << 10}
	w, err := wal.Create(small, []byte("meta"))
	must(t, err)
	defer func() { must(t, w.Close()) }()
	f.cfg.WAL.AwaitSpace()
	w.AwaitSpace()
	f.cfg.WAL, f.full, f.applied = w, vfs.ErrNoSpace, 1
	f.disk.SetQuota(f.disk.UsedBytes() + 8<<10) // for the checkpoint
	for index, free := uint64(1), int64(minLogSpace); free >= minLogSpace; index++ {
		must(t, w.Append(nil, []*pb.Entry{{Index: &index, Term: proto.Uint64(1), Data: make([]byte, 500)}}, true))
		w.AwaitSpace()
		free, _ = w.FreeSpace()
	}
	must(t, f.take(1))
	if !w.AwaitSpace() {
		t.Error("the raft log has no next file")
	}
}

// TestLastAfterDroppedCapture checks that Last takes a checkpoint if a shutdown ended Run between a capture
// and its write.
func TestLastAfterDroppedCapture(t *testing.T) {
	f := newFixture(t)
	f.applied = 7
	f.capture()
	f.Last()
	if got := f.onDisk(); !slices.Equal(got, []base.Index{7}) {
		t.Errorf("checkpoints on disk = %v, want [7]", got)
	}
}
