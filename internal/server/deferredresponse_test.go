package server

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
)

func getAll() *pb.RequestOp {
	return &pb.RequestOp{
		Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}},
	}
}

func putOp(key string) *pb.RequestOp {
	return &pb.RequestOp{
		Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte("v")}},
	}
}

// fill puts the keys k000, k001, ... with values of the given size.
func (f *fixture) fill(keys, size int) {
	f.t.Helper()
	for i := range keys {
		must(f.t, f.put(&pb.PutRequest{Key: fmt.Appendf(nil, "k%03d", i), Value: make([]byte, size)}))
	}
}

// TestDeferredResponses checks that the response to a write is the same on all paths, whatever its size.
func TestDeferredResponses(t *testing.T) {
	f := newFixture(t, true, nil)
	for _, size := range []int{10, 30 << 10} {
		f.fill(20, size)
		ops := []*pb.RequestOp{putOp("k"), getAll(), getAll(), getAll()}
		check := func(how string, msg []byte, err error) {
			t.Helper()
			must(t, err)
			var x pb.TxnResponse
			must(t, proto.Unmarshal(msg, &x))
			for i, r := range x.Responses {
				if i > 0 && (len(r.GetResponseRange().Kvs) != 21 || r.GetResponseRange().Header.Revision != x.Header.Revision) {
					t.Errorf("%s: operation %d returned %d pairs, want 21 at the transaction's revision",
						how, i, len(r.GetResponseRange().Kvs))
				}
			}
			if len(x.Responses) != 4 {
				t.Errorf("%s: got %d responses, want 4", how, len(x.Responses))
			}
		}
		r := txnRequest(t, &pb.TxnRequest{Success: ops})
		fr, err := caller.Whole(f.Txn(caller.Blocking(t.Context()), r))
		must(t, err)
		check("blocking", fr.Bytes(), nil)
		fr.Free()
		c := newTold()
		_, err = start(f.Txn, r, c)
		must(t, err)
		f.Submit()
		got := c.once(t)
		check("async", got.msg, got.err)

		del := &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), PrevKv: true}
		b, err := proto.Marshal(del)
		must(t, err)
		var d wire.DeleteRangeRequest
		must(t, d.UnmarshalWire(b))
		c = newTold()
		_, err = start(f.DeleteRange, &d, c)
		must(t, err)
		f.Submit()
		got = c.once(t)
		must(t, got.err)
		var gone pb.DeleteRangeResponse
		must(t, proto.Unmarshal(got.msg, &gone))
		if gone.Deleted != 21 || len(gone.PrevKvs) != 21 {
			t.Errorf("%d pairs were deleted and %d returned, want 21 of each", gone.Deleted, len(gone.PrevKvs))
		}
	}
}

// TestManyLargeResponses checks that only a few responses of a batch are built in memory, and that the rest are
// streamed.
func TestManyLargeResponses(t *testing.T) {
	f := newFixture(t, true, nil)
	const size, puts = 900 << 10, 32
	f.fill(1, size)
	var all []*told
	again := putRequest(t, &pb.PutRequest{Key: []byte("k000"), IgnoreValue: true, PrevKv: true})
	for range puts {
		c := newTold()
		_, err := start(f.Put, again, c)
		must(t, err)
		all = append(all, c)
	}
	f.Submit()
	built := 0
	for i, c := range all {
		got := c.once(t)
		must(t, got.err)
		var p pb.PutResponse
		must(t, proto.Unmarshal(got.msg, &p))
		if p.PrevKv.GetModRevision() != int64(i+2) || p.Header.Revision < int64(i+3) || len(p.PrevKv.Value) != size {
			t.Fatalf("put %d: previous revision = %d, want %d with a value of %d bytes and a later header",
				i, p.PrevKv.GetModRevision(), i+2, size)
		}
		if !got.streamed {
			built++
		}
	}
	if built > puts/2 {
		t.Errorf("%d responses of %d bytes were built in memory, want at most %d", built, size, puts/2)
	}
}

// TestStoredBytes checks that the cost of a request that stores an existing value again reflects the value's
// current size, and the size that the value may have by the time the request is applied.
func TestStoredBytes(t *testing.T) {
	f := newFixture(t, true, nil)
	const size = 100 << 10
	f.fill(2, size)
	again := putRequest(t, &pb.PutRequest{Key: []byte("k000"), IgnoreValue: true})
	txn := func(p *pb.TxnRequest) int { return f.TxnReads(txnRequest(t, p)) }
	rewrite := &pb.RequestOp{
		Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k000"), IgnoreValue: true}},
	}
	value := &pb.Compare{Key: []byte("k001"), Target: pb.Compare_VALUE, TargetUnion: &pb.Compare_Value{}}
	for name, row := range map[string]struct{ got, times int }{
		"put": {f.PutReads(again), 1},
		"txn": {
			txn(
				&pb.TxnRequest{
					Compare: []*pb.Compare{value},
					Success: []*pb.RequestOp{rewrite, rewrite},
					Failure: []*pb.RequestOp{rewrite},
				},
			),
			4,
		},
		"txn without them": {txn(&pb.TxnRequest{Success: []*pb.RequestOp{putOp("k000"), getAll()}}), 0},
	} {
		if row.got < row.times*size || row.got > row.times*(size+200) {
			t.Errorf("%s: %d bytes, want %d values", name, row.got, row.times)
		}
	}
	must(t, f.put(&pb.PutRequest{Key: []byte("other"), Value: make([]byte, 5*size)}))
	for turns, want := range []int{5 * size, 5 * size, size} {
		if n := f.PutReads(again); n < want || n > want+200 {
			t.Errorf("after %d request timeouts: %d bytes, want %d", turns, n, want)
		}
		f.largest.forget()
	}
}

// TestTooLargeResponse checks that a small write whose response exceeds the maximum message size takes effect,
// and then fails with etcd's error before anything is read.
func TestTooLargeResponse(t *testing.T) {
	f := newFixture(t, true, nil)
	f.fill(24, 900<<10)
	ops := []*pb.RequestOp{putOp("~")}
	for range 127 {
		ops = append(ops, getAll())
	}
	rejected := func(how string, err error) {
		t.Helper()
		var e *errs.Error
		if !errors.As(err, &e) || e.Code != errs.ResourceExhausted || !strings.Contains(e.Text, "larger than max") {
			t.Errorf("%s: got error %v, want ResourceExhausted with \"larger than max\"", how, err)
		}
	}
	before := f.revision()
	write, read := txnRequest(t, &pb.TxnRequest{Success: ops}), txnRequest(t, &pb.TxnRequest{Success: ops[1:]})
	_, err := caller.Whole(f.Txn(caller.Blocking(t.Context()), write))
	rejected("a write", err)
	c := newTold()
	_, err = start(f.Txn, write, c)
	must(t, err)
	f.Submit()
	rejected("an asynchronous write", c.once(t).err)
	if f.revision() != before+2 {
		t.Error("the writes did not take effect")
	}
	_, err = caller.Whole(f.Txn(caller.Blocking(t.Context()), read))
	rejected("a read", err)
	_, err = f.Txn(caller.Blocking(t.Context()), read)
	rejected("a read from a source", err)
}

// TestDeferredResponseAbandoned checks that if the client cancels, its response is no longer computed.
func TestDeferredResponseAbandoned(t *testing.T) {
	w := newWaiters(nil)
	for _, giveUp := range []func(){func() { w.take(7) }, func() { w.takePending(func(*waiter) bool { return true }) }} {
		w.put(&waiter{id: 7, to: newTold()})
		ctx, _, ok := w.beginRead(7)
		if !ok {
			t.Fatal("beginRead found no waiting request")
		}
		giveUp()
		if _, _, ok := w.beginRead(7); ctx.Err() == nil || ok {
			t.Error("the response is still being read")
		}
	}
}

// countedSource counts how often it is closed.
type countedSource struct {
	caller.RangeSource
	closed int
}

func (s *countedSource) Close() { s.closed++ }

// TestDeferredResponseTooLate checks that a response that is computed while the client cancels releases its
// files.
func TestDeferredResponseTooLate(t *testing.T) {
	w := newWaiters(nil)
	for name, inOrder := range map[string]func(wt *waiter, respond func()){
		"made, then given up": func(wt *waiter, respond func()) { respond(); w.giveUp(wt) },
		"given up, then made": func(wt *waiter, respond func()) { w.giveUp(wt); respond() },
	} {
		src := &countedSource{}
		inOrder(w.add(7), func() { w.deliver(7, outcome{resp: caller.Response{Source: src}}) })
		if src.closed != 1 {
			t.Errorf("%s: the source was closed %d times, want once", name, src.closed)
		}
	}
}
