package autocompact

import (
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/consensus/leader"
	"keelson/internal/consensus/replica"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
	"keelson/internal/testing/fakeclock"
)

// always is a schedule that is always due. It remembers the revisions.
type always struct {
	schedule
	seen []int64
}

func (a *always) due(_ time.Time, revision int64) (int64, bool) {
	a.seen = append(a.seen, revision)
	return revision, true
}

// TestFollowerFollows checks that a follower compacts nothing but still tracks the age of each revision, in case it
// becomes the leader. A proposal would panic, because the Compactor has no Member.
func TestFollowerFollows(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	clk := fakeclock.New(time.Unix(1e9, 0))
	log, err := revlog.Create(
		revlog.Options{FS: memfs.NewMem(), Dir: "revlog", Clock: clk, SegmentBytes: 32 << 10, TailBytes: 4 << 10},
	)
	must(err)
	defer func() { must(log.Close()) }()
	kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(err)
	defer kv.Close()
	c := New(
		Config{KV: kv, Clock: clk, Logger: zap.NewNop(), Leader: leader.New(leader.Config{Replica: new(replica.Replica)})},
	)
	s := &always{}
	for range 3 {
		c.compact(s)
		tx := kv.Begin()
		must(tx.Put([]byte("k"), nil, 0))
		tx.End()
		kv.Publish()
	}
	if want := []int64{1, 2, 3}; !slices.Equal(s.seen, want) {
		t.Errorf("revisions %d, want %d", s.seen, want)
	}
}
