package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
)

// tally counts what a server reports to its metrics.
type tally struct {
	quiet
	mu       sync.Mutex
	ops      [4]int
	putBytes int64
	removed  int64
	applied  map[string]int
	slices   int
}

func (y *tally) Operation(puts, deletes, txns, ranges int, putBytes int64) {
	y.mu.Lock()
	defer y.mu.Unlock()
	for i, n := range []int{puts, deletes, txns, ranges} {
		y.ops[i] += n
	}
	y.putBytes += putBytes
}

func (y *tally) Applied(kind string, _ time.Duration, ok bool) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.applied[fmt.Sprintf("%s %v", kind, ok)]++
}

func (y *tally) CompactionDone(removed int64, _ time.Duration, _ time.Time) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.removed += removed
}

func (y *tally) CompactionSliceTook(time.Duration) {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.slices++
}

func (y *tally) String() string {
	y.mu.Lock()
	defer y.mu.Unlock()
	return fmt.Sprint(y.ops, y.putBytes, y.removed)
}

// TestOperationsAreCounted checks that operations in transactions are counted, too. A transaction is
// counted only if it has several operations on the same state, as in etcd.
func TestOperationsAreCounted(t *testing.T) {
	y := &tally{applied: map[string]int{}}
	f := newFixture(t, true, func(c *Config) { c.Metrics = y })
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{
			Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte("12345")}},
		}
	}
	del := &pb.RequestOp{
		Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("a")}},
	}
	read := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a")}}}
	compare := &pb.Compare{Target: pb.Compare_VERSION, Key: []byte("a"), TargetUnion: &pb.Compare_Version{Version: 1}}
	for _, step := range []struct {
		txn  *pb.TxnRequest // nil means a put
		want string         // "[puts deletes transactions ranges] bytesPut removedRevisions"
	}{
		{nil, "[1 0 0 0] 6 0"},
		{&pb.TxnRequest{Success: []*pb.RequestOp{put("b")}}, "[2 0 0 0] 12 0"},
		{
			&pb.TxnRequest{
				Compare: []*pb.Compare{compare},
				Success: []*pb.RequestOp{read, put("c")},
				Failure: []*pb.RequestOp{del},
			},
			"[3 0 1 2] 18 0",
		},
		{
			&pb.TxnRequest{
				Compare: []*pb.Compare{compare},
				Success: []*pb.RequestOp{
					{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{del}}}},
				},
			},
			"[3 1 1 3] 18 0",
		},
	} {
		if step.txn == nil {
			must(t, f.put(&pb.PutRequest{Key: []byte("a"), Value: []byte("12345")}))
		} else {
			fr, err := caller.Whole(f.write(caller.Blocking(t.Context()), wire.KindTxn, encoded(t, step.txn)))
			must(t, err)
			fr.Free()
		}
		if got := y.String(); got != step.want {
			t.Errorf("counted operations = %s, want %s", got, step.want)
		}
	}
	must(t, f.put(&pb.PutRequest{Key: []byte("b"), Value: []byte("12345")}))
	fr, err := f.Compact(t.Context(), compaction(t, f.revision()))
	must(t, err)
	fr.Free()
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.removed != 3 { // key "a" and its tombstone, and the first version of key "b"
		t.Errorf("%d revisions were counted as removed, want 3", y.removed)
	}
	if y.applied["Put true"] != 2 || y.applied["Txn true"] != 3 || y.slices == 0 {
		t.Errorf("got applied counts %v and %d slices, want 2 puts, 3 txns and at least 1 slice", y.applied, y.slices)
	}
}

// TestPiecesOfStreamsAreCounted checks that each message of a stream is counted as a range, but not as a
// request. A limit counts one more range, for the number of remaining keys.
func TestPiecesOfStreamsAreCounted(t *testing.T) {
	var y rangeTally
	f := newFixture(t, true, func(c *Config) { c.Metrics = &y })
	for i := range firstChunkKeys + 2 {
		must(t, f.put(&pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i)}))
	}
	for _, step := range []struct{ limit, want int32 }{{0, 2}, {firstChunkKeys + 1, 3}, {1, 2}} {
		ranges, served := y.ranges.Load(), y.served.Load()
		r := &wire.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: int64(step.limit)}
		must(t, f.Reads.RangeStream(t.Context(), r, func(m caller.RangeSource) error { m.Close(); return nil }))
		if n, m := y.ranges.Load()-ranges, y.served.Load()-served; n != step.want || m != step.want {
			t.Errorf("limit %d: %d ranges, %d served, want %d", step.limit, n, m, step.want)
		}
	}
	if n := y.requests.Load(); n != 0 {
		t.Errorf("%d requests were counted, want 0", n)
	}
}

// compaction returns a request that waits until the compaction has run.
func compaction(t testing.TB, rev int64) *wire.CompactionRequest {
	t.Helper()
	var r wire.CompactionRequest
	must(t, r.UnmarshalWire(encoded(t, &pb.CompactionRequest{Revision: rev, Physical: true})))
	return &r
}

// rangeTally counts the ranges that a server reports.
type rangeTally struct {
	quiet
	requests, served, ranges atomic.Int32
}

func (r *rangeTally) Operation(_, _, _, ranges int, _ int64) { r.ranges.Add(int32(ranges)) }

func (r *rangeTally) RangeServed(time.Duration, bool) { r.served.Add(1) }

func (r *rangeTally) Request(kind string, _ time.Duration, _ bool) {
	if kind == "Range" {
		r.requests.Add(1)
	}
}

// TestReadsOfProbesAreCounted checks that health check reads are counted like client reads. A read that
// fails before the range is executed counts as a request but not as a range.
func TestReadsOfProbesAreCounted(t *testing.T) {
	var y rangeTally
	f := newFixture(t, true, func(c *Config) { c.Metrics = &y })
	before := y.ranges.Load()
	must(t, f.Read(t.Context(), true))
	must(t, f.Read(t.Context(), false))
	if y.requests.Load() != 2 || y.served.Load() != 2 || y.ranges.Load() != before+2 {
		t.Errorf("counted %d requests, %d served and %d ranges, want 2 of each",
			y.requests.Load(), y.served.Load(), y.ranges.Load()-before)
	}
	if _, err := caller.Whole(
		f.Reads.Range(caller.Blocking(t.Context()), &wire.RangeRequest{Key: []byte("k"), Revision: 99}),
	); !errors.Is(
		err,
		errs.ErrFutureRev,
	) {
		t.Errorf("Range at a future revision: got error %v, want %v", err, errs.ErrFutureRev)
	}
	if y.requests.Load() != 3 || y.served.Load() != 3 || y.ranges.Load() != before+3 {
		t.Errorf("counted %d requests, %d served and %d ranges, want 3 of each",
			y.requests.Load(), y.served.Load(), y.ranges.Load()-before)
	}
	g := newFixture(t, false, func(c *Config) { c.Metrics = &y })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if g.Read(ctx, true) == nil || y.requests.Load() != 4 || y.served.Load() != 3 || y.ranges.Load() != before+3 {
		t.Errorf("after a canceled read: counted %d requests, %d served and %d ranges, want an error and 4, 3 and 3",
			y.requests.Load(), y.served.Load(), y.ranges.Load()-before)
	}
}

// onPut calls a function when puts are counted.
type onPut struct {
	quiet
	counted func()
}

func (o onPut) Operation(puts, _, _, _ int, _ int64) {
	if puts > 0 {
		o.counted()
	}
}

// TestCountedBeforeResponse checks that a put is counted before it gets its response or can be read.
func TestCountedBeforeResponse(t *testing.T) {
	var f *fixture
	c, visible := newTold(), make(chan bool, 1)
	f = newFixture(t, true, func(cfg *Config) {
		cfg.Metrics = onPut{counted: func() { visible <- len(c.got) > 0 || f.revision() > 1 }}
	})
	_, err := start(f.Put, putRequest(t, &pb.PutRequest{Key: []byte("k")}), c)
	must(t, err)
	f.Submit()
	if await(t, visible, "the count") {
		t.Error("a client could see the put before it was counted")
	}
	must(t, c.once(t).err)
}
