package server

import (
	"runtime"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/wal"
)

// newest returns the applied index of the newest checkpoint, or 0 if there is none.
func (f *fixture) newest() (applied uint64) {
	f.t.Helper()
	indexes, err := checkpoint.List(f.disk, "m/snap")
	must(f.t, err)
	if len(indexes) > 0 {
		applied = uint64(indexes[0])
	}
	return applied
}

// index reads the header of the index file. It returns the zero value if there is no file.
func (f *fixture) index() mvcc.IndexInfo {
	info, err := mvcc.WalkIndexFile(
		f.disk,
		"m/snap/"+mvcc.IndexFileName,
		func([]byte, []keyindex.Old, mvcc.Entry) error { return nil },
	)
	if err != nil {
		return mvcc.IndexInfo{}
	}
	return info
}

// until advances the clock in steps until the given condition is true.
func (f *fixture) until(step time.Duration, what string, so func() bool) {
	f.t.Helper()
	limit := time.After(patience)
	for !so() {
		select {
		case <-limit:
			f.t.Fatalf("timed out waiting for %s", what)
		default:
			f.clock.Advance(step)
			runtime.Gosched()
		}
	}
}

// TestPauseIsUsed checks that a checkpoint and an index file are written after the last write, and that no further
// checkpoints or index files are written until the next write.
func TestPauseIsUsed(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.Checkpointing.IndexRecords, c.Checkpointing.IndexBytes = 2, 100 })
	value := []byte(strings.Repeat("x", 400<<10))
	for _, key := range []string{"a", "b", "a"} {
		must(t, f.put(&pb.PutRequest{Key: []byte(key), Value: value}))
	}
	f.until(
		time.Second,
		"a checkpoint and an index file",
		func() bool { return f.newest() > 0 && f.index().Versions == 3 },
	)
	if info := f.index(); info.Keys != 2 || info.Revision != 4 || info.CompactRev != mvcc.NeverCompacted {
		t.Fatalf("index file = %+v, want 2 keys at revision 4, never compacted", info)
	}
	before := f.newest()
	for range 5 {
		f.clock.Advance(time.Second)
	}
	if f.newest() != before {
		t.Fatal("a checkpoint was taken although nothing had changed")
	}
	// A compaction needs a new checkpoint, although little was written.
	var r wire.CompactionRequest
	must(t, r.UnmarshalWire(encoded(t, &pb.CompactionRequest{Revision: 4})))
	fr, err := f.Compact(t.Context(), &r)
	must(t, err)
	fr.Free()
	f.until(time.Second, "another index file", func() bool { return f.index().CompactRev == 4 })
	if info := f.index(); info.Keys != 2 || info.Versions != 2 {
		t.Fatalf("index file = %+v, want 2 keys and 2 versions", info)
	}
}

// TestCommitIsStoredInAPause checks that soon after the last write, the raft log on disk has the last
// commit index. Then nothing more is written.
func TestCommitIsStoredInAPause(t *testing.T) {
	// A checkpoint or an index file would also store the commit index.
	f := newFixture(t, true, func(c *Config) { c.Checkpointing.IndexRecords, c.Checkpointing.IndexBytes = 1<<40, 1<<40 })
	must(t, f.put(&pb.PutRequest{Key: []byte("a"), Value: []byte("1")}))
	stored := func() wal.Summary {
		sum, err := wal.Verify(f.disk, "m/wal", nil)
		must(t, err)
		return sum
	}
	f.until(time.Second, "the commit index on disk", func() bool {
		return stored().HardState.GetCommit() == uint64(stored().LastIndex)
	})
	before := stored().Records
	for range 5 {
		f.clock.Advance(time.Second)
	}
	must(t, f.rep.OnLog(func() error { return nil }))
	if after := stored().Records; after != before {
		t.Errorf("the log grew by %d records without a write, want 0", after-before)
	}
}
