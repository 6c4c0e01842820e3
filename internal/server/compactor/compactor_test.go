package compactor

import (
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
	"keelson/internal/testing/fakeclock"
)

// fixture is a Compactor for a key space with one key. The test itself acts as the apply goroutine.
type fixture struct {
	*Compactor
	t        *testing.T
	clock    *fakeclock.Clock
	kv       *mvcc.Store
	slices   int
	finished int
	keys     int64 // removed by the last compaction
}

func (f *fixture) CompactionDone(keys int64, _ time.Duration, _ time.Time) { f.keys = keys }
func (f *fixture) CompactionSliceTook(time.Duration)                       { f.slices++ }
func (f *fixture) CompactionIndexTook(time.Duration)                       {}

func newFixture(t *testing.T) *fixture {
	disk, clk := memfs.NewMem(), fakeclock.New(time.Unix(1e9, 0))
	log, err := revlog.Create(
		revlog.Options{FS: disk, Dir: "revlog", Clock: clk, SegmentBytes: 32 << 10, TailBytes: 4 << 10},
	)
	must(t, err)
	t.Cleanup(func() { must(t, log.Close()) })
	f := &fixture{t: t, clock: clk}
	f.kv, err = mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	t.Cleanup(f.kv.Close)
	f.Compactor = New(Config{
		KV: f.kv, Clock: clk, Life: lifecycle.New(clk), Logger: zap.NewNop(), Metrics: f,
		Finished: func() { f.finished++ }, Sizes: func() []zap.Field { return nil },
	})
	return f
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// compact overwrites the key the given number of times and starts a compaction at the current revision.
func (f *fixture) compact(versions int) {
	for range versions {
		tx := f.kv.Begin()
		must(f.t, tx.Put([]byte("k"), []byte("v"), 0))
		tx.End()
	}
	f.kv.Publish()
	must(f.t, f.kv.Compact(f.kv.Revision()))
	f.Begin()
}

// TestSlices checks that there is a pause after each slice, and that a request that waits for the compaction
// returns after the last slice.
func TestSlices(t *testing.T) {
	f := newFixture(t)
	for range 2 {
		f.slices, f.finished = 0, 0
		f.compact(5 * defaultSlice)
		for f.finished == 0 {
			if f.slices > 100 {
				t.Fatal("the compaction has not finished after 100 slices")
			}
			if !f.UnderWay() || f.Finished() == f.kv.CompactRevision() {
				t.Fatalf("the compaction is over after %d slices, want it still under way", f.slices)
			}
			before := f.slices
			must(t, f.Step())
			must(t, f.Step())
			if f.slices != before+1 {
				t.Fatalf("Step ran %d slices, want 1", f.slices-before)
			}
			f.clock.Advance(defaultPause)
		}
		if f.UnderWay() || f.Finished() != f.kv.CompactRevision() || f.slices < 5 || f.keys < 5*defaultSlice-1 ||
			f.keys > 5*defaultSlice {
			t.Fatalf("got UnderWay %v, Finished %d, %d slices and %d keys; want it finished after 5 or more slices",
				f.UnderWay(), f.Finished(), f.slices, f.keys)
		}
	}
}

// TestRestart checks that a compaction ends when its key space is replaced.
func TestRestart(t *testing.T) {
	f := newFixture(t)
	f.Begin() // a compaction of the key space that is then replaced
	f.Restart()
	if f.UnderWay() {
		t.Fatal("UnderWay() = true, want false when no compaction is running")
	}
	f.compact(2)
	f.Restart()
	if !f.UnderWay() {
		t.Fatal("UnderWay() = false, want true for the new key space's unfinished compaction")
	}
}

func TestPace(t *testing.T) {
	for _, c := range []struct {
		batch int
		sleep time.Duration
		slice int
		pause time.Duration
	}{
		{0, 0, defaultSlice, defaultPause},
		{1000, 10 * time.Millisecond, 100, time.Millisecond}, // etcd's defaults
		{1, time.Hour, 1, time.Hour},
		{150, time.Second, 150, time.Second},
		{1 << 30, time.Nanosecond, 100, time.Microsecond},
		{-5, time.Second, defaultSlice, defaultPause},
	} {
		if slice, pause := pace(c.batch, c.sleep); slice != c.slice || pause != c.pause {
			t.Errorf("%d records, %v: %d records, %v; want %d, %v", c.batch, c.sleep, slice, pause, c.slice, c.pause)
		}
	}
}
