package space

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/fakeclock"
)

// compaction is a fake Compactor. Its value is true while a compaction is running.
type compaction struct {
	Compactor
	underWay bool
}

func (c compaction) UnderWay() bool { return c.underWay }

// TestOutgrown checks that an entry that exceeds the quota raises the alarm, unless a running compaction may
// free space or the entry is being replayed at startup.
func TestOutgrown(t *testing.T) {
	ready := make(chan struct{})
	close(ready)
	for _, c := range []struct {
		name            string
		cost            int64
		err             error
		underWay        bool
		ready           chan struct{}
		outgrown, alarm bool
	}{
		{"fits", 9, nil, false, ready, false, false},
		{"exceeds", 10, nil, false, ready, true, true},
		{"costs nothing", 0, nil, false, ready, false, false},
		{"refused", 10, errors.New("refused"), false, ready, false, false},
		{"amid a compaction", 10, nil, true, ready, false, false},
		{"applied again", 10, nil, false, make(chan struct{}), true, false},
	} {
		m := &Manager{
			cfg:      Config{Quota: 100, Compactor: compaction{underWay: c.underWay}, Ready: c.ready},
			overfull: make(chan struct{}, 1),
		}
		m.live.Store(90)
		if got := m.Outgrown(&state.Result{Cost: c.cost, Err: c.err}); got != c.outgrown || len(m.overfull) == 1 != c.alarm {
			t.Errorf("%s: got Outgrown = %v and alarm = %v, want %v and %v",
				c.name, got, len(m.overfull) == 1, c.outgrown, c.alarm)
		}
	}
}

// member has real logs. It counts checkpoints instead of taking them.
type member struct {
	Member
	Checkpoints
	log        *revlog.Log
	taken      int
	makesSpace func()
}

func (m *member) Log() *revlog.Log { return m.log }

func (m *member) AwaitSpace(context.Context, time.Duration) {
	m.taken++
	m.makesSpace()
}

// TestFullDisk checks that a write on a full disk takes a checkpoint to free space. If that does not help,
// writes are rejected immediately for the next few seconds.
func TestFullDisk(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk, clk := memfs.NewMem(), fakeclock.New(time.Unix(1e9, 0))
	log, err := revlog.Create(
		revlog.Options{FS: disk, Dir: "revlog", Clock: clk, SegmentBytes: 32 << 10, TailBytes: 4 << 10, Inline: true},
	)
	must(err)
	defer func() { must(log.Close()) }()
	w, err := wal.Create(wal.Options{FS: disk, Dir: "wal", Clock: clk, SegmentBytes: 64 << 10}, nil)
	must(err)
	defer func() { must(w.Close()) }()
	w.AwaitSpace()
	kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(err)
	defer kv.Close()
	f, told := &member{log: log, makesSpace: func() {}}, 0
	m := New(Config{
		Member: f, Checkpoints: f, KV: kv, WAL: w, FS: disk, Dir: "revlog", DiskFull: func() { told++ },
		Clock: clk, Life: lifecycle.New(clk), Logger: zap.NewNop(),
	})
	defer m.cfg.Life.Stop()
	must(m.CheckQuota(t.Context(), 1))
	disk.SetQuota(disk.UsedBytes())
	for m.OK() == nil {
		tx := kv.Begin()
		must(tx.Put([]byte("k"), make([]byte, 1000), 0))
		tx.End()
	}
	if share, _ := m.background(); share != minDeadShare {
		t.Errorf("on a full disk, a segment needs a dead share of %v to be rewritten, want %v", share, minDeadShare)
	}
	check := func(want error, taken int) {
		t.Helper()
		if err := m.CheckQuota(t.Context(), 1); !errors.Is(err, want) || f.taken != taken || told != 1 && taken == 1 {
			t.Errorf("%v after %d checkpoints, reported %d times; want %v after %d", err, f.taken, told, want, taken)
		}
	}
	m.Measure()
	check(errs.ErrNoSpace, 1)
	check(errs.ErrNoSpace, 1)
	clk.Advance(fullDiskPause)
	check(errs.ErrNoSpace, 2)
	must(m.CheckQuota(t.Context(), 0)) // deletes are still possible
	clk.Advance(fullDiskPause)
	f.makesSpace = func() {
		disk.SetQuota(0)
		log.MakeSpares()
	}
	check(nil, 3)
	before, _ := m.FreeSpace()
	m.Measure()
	if after, _ := m.FreeSpace(); after <= before {
		t.Errorf("Room = %d after space was freed, want more than %d", after, before)
	}
}
