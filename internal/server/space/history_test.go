package space

import (
	"context"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/fakeclock"
)

func (m *member) OnApply(_ context.Context, f func()) error {
	f()
	return nil
}

// TestKeepHistory checks that a compaction removes only history that is not being kept. History that takes too much
// space is dropped, after which the changes that the compaction removed are missing.
func TestKeepHistory(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk, clk := memfs.NewMem(), fakeclock.New(time.Unix(1e9, 0))
	log, err := revlog.Create(
		revlog.Options{FS: disk, Dir: "revlog", Clock: clk, SegmentBytes: 8 << 10, TailBytes: 1 << 10, Inline: true},
	)
	must(err)
	defer func() { must(log.Close()) }()
	kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(err)
	defer kv.Close()
	w, err := wal.Create(wal.Options{FS: disk, Dir: "wal", Clock: clk, SegmentBytes: 64 << 10}, nil)
	must(err)
	defer func() { must(w.Close()) }()
	m := &Manager{
		cfg: Config{Member: &member{log: log}, KV: kv, WAL: w, Clock: clk, Life: lifecycle.New(clk), Logger: zap.NewNop()},
	}
	m.free.Store(1 << 40)
	// churn overwrites a key, compacts everything and reclaims space.
	churn := func() {
		for range 100 {
			tx := kv.Begin()
			must(tx.Put([]byte("k"), make([]byte, 500), 0))
			tx.End()
		}
		kv.Publish()
		must(kv.Compact(kv.Revision()))
		for more := true; more; {
			more, err = kv.CompactStep(1000)
			must(err)
		}
		for more := true; more; {
			share, _ := m.background()
			more, err = log.Reclaim(t.Context(), share, nil)
			must(err)
		}
	}
	keep := func(from, want int64) {
		t.Helper()
		got, err := m.KeepHistory(t.Context(), from)
		must(err)
		v := kv.View()
		defer v.Release()
		next := got
		must(v.Changes(got, func(r revlog.Record) bool {
			if r.Rev.Main != next {
				t.Errorf("got revision %d, want %d", r.Rev.Main, next)
			}
			next = r.Rev.Main + 1
			return true
		}))
		if got != want || next != kv.Revision()+1 {
			t.Errorf("from %d: complete from %d to %d, want from %d", from, got, next-1, want)
		}
	}
	keep(2, 2)
	churn()
	keep(50, 50)
	keep(10, 50) // the history was dropped
	churn()
	keep(50, 50)
	if m.HistoryBytes() < 50_000 {
		t.Errorf("HistoryBytes() = %d, want at least 50000", m.HistoryBytes())
	}
	m.free.Store(100_000) // a tenth is not enough
	churn()
	if m.HistoryBytes() != 0 {
		t.Errorf("HistoryBytes() = %d, want 0", m.HistoryBytes())
	}
	keep(50, kv.Revision()+1)

	// As after a snapshot, the hold belongs to another log.
	m.free.Store(1 << 40)
	log.Hold(1 << 60)
	m.history.log = new(revlog.Log)
	m.Installed()
	from := kv.Revision() + 1
	churn()
	keep(from, from)
}
