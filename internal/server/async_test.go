package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/lease"
)

// told implements both Completion and Flusher. It counts responses and flushes.
type told struct {
	caller.Client
	account *memory.Account
	got     chan reply
	flusher *flushes
	mu      sync.Mutex
	raw     []byte
	n       int
}

type reply struct {
	msg      []byte
	err      error
	streamed bool // the response was a source
}

type flushes struct {
	mu sync.Mutex
	n  int
}

func (f *flushes) Flush() {
	f.mu.Lock()
	f.n++
	f.mu.Unlock()
}

func (c *told) Peer() *peer.Peer {
	if c.Client == nil {
		return nil
	}
	return c.Client.Peer()
}

func newTold() *told { return &told{got: make(chan reply, 8), flusher: &flushes{}} }

func (c *told) Respond(r caller.Response, err error) {
	got := reply{err: err, streamed: r.Source != nil}
	if err == nil {
		got.msg, got.err = r.AppendTo(nil)
	}
	c.mu.Lock()
	c.n++
	c.mu.Unlock()
	c.got <- got
}

// Memory returns the account that the call is charged to.
func (c *told) Memory() *memory.Account { return c.account }

// client is the client's end of a call that must not block.
type client interface {
	caller.Client
	caller.Completion
	Memory() *memory.Account
}

// start makes a request as a connection's reader does, and returns its ID if it is pending. An immediate response goes
// to c as well.
func start[R any](serve func(*caller.Call, R) (caller.Response, error), r R, c client) (id uint64, err error) {
	call := &caller.Call{Client: c, Completion: c, Memory: c.Memory()}
	resp, err := serve(call, r)
	if err == nil && call.Pending == 0 {
		c.Respond(resp, nil)
	}
	return call.Pending, err
}

// inline makes a request that must not block. ok is false if it got neither a response nor an error at once.
func inline[R any](
	serve func(*caller.Call, R) (caller.Response, error),
	r R,
	from caller.Client,
) (msg []byte, ok bool, err error) {
	call := &caller.Call{Client: from, Completion: newTold()}
	resp, err := serve(call, r)
	switch {
	case call.Pending != 0 || errors.Is(err, caller.ErrWouldBlock):
		return nil, false, nil
	case err == nil:
		msg, err = resp.AppendTo(nil)
	}
	return msg, true, err
}

// decoded decodes the result of a blocking request into m.
func decoded[M proto.Message](m M, resp caller.Response, err error) (M, error) {
	if err != nil {
		return m, err
	}
	msg, err := resp.AppendTo(nil)
	return m, errors.Join(err, proto.Unmarshal(msg, m))
}

func (s *Server) leaseGrant(ctx context.Context, r *wire.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	resp, err := s.LeaseGrant(caller.Blocking(ctx), r)
	return decoded(&pb.LeaseGrantResponse{}, resp, err)
}

func (s *Server) leaseRevoke(ctx context.Context, r *wire.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	resp, err := s.LeaseRevoke(caller.Blocking(ctx), r)
	return decoded(&pb.LeaseRevokeResponse{}, resp, err)
}

func (c *told) Keep(raw []byte) {
	c.mu.Lock()
	c.raw = raw
	c.mu.Unlock()
}

func (c *told) Flusher() caller.Flusher { return c.flusher }

// once waits for the response and checks that there is only one.
func (c *told) once(t *testing.T) reply {
	t.Helper()
	r := await(t, c.got, "a response")
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n != 1 {
		t.Fatalf("got %d responses, want 1", c.n)
	}
	return r
}

func rangeRequest(t testing.TB, p *pb.RangeRequest) *wire.RangeRequest {
	t.Helper()
	b, err := proto.Marshal(p)
	must(t, err)
	var r wire.RangeRequest
	must(t, r.UnmarshalWire(b))
	return &r
}

func txnRequest(t testing.TB, p *pb.TxnRequest) *wire.TxnRequest {
	t.Helper()
	b, err := proto.Marshal(p)
	must(t, err)
	var r wire.TxnRequest
	must(t, r.UnmarshalWire(b))
	return &r
}

// TestAsyncBatch checks that asynchronous requests get their responses after Submit, that the responses equal those
// of the blocking methods, and that they are flushed.
func TestAsyncBatch(t *testing.T) {
	f := newFixture(t, true, nil)
	flusher := &flushes{}
	var all []*told
	for i := range 50 {
		c := newTold()
		c.flusher = flusher
		all = append(all, c)
		id, err := start(f.Put, putRequest(t, &pb.PutRequest{Key: fmt.Append(nil, i), Value: []byte("v")}), c)
		must(t, err)
		if id == 0 || string(c.raw) == "" {
			t.Fatalf("got request ID %d and kept bytes %q, want both to be set", id, string(c.raw))
		}
	}
	f.Submit()
	for i, c := range all {
		r := c.once(t)
		must(t, r.err)
		var p pb.PutResponse
		must(t, proto.Unmarshal(r.msg, &p))
		if p.Header.Revision != int64(i+2) {
			t.Fatalf("revision of put %d = %d, want %d", i, p.Header.Revision, i+2)
		}
		f.Abandon(0, context.Canceled) // an unknown ID
	}
	del, txn := newTold(), newTold()
	_, err := start(f.DeleteRange,
		&wire.DeleteRangeRequest{Raw: mustMarshal(t, &pb.DeleteRangeRequest{Key: []byte("1"), PrevKv: true})},
		del,
	)
	must(t, err)
	_, err = start(f.Txn, txnRequest(t, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{
		RequestPut: &pb.PutRequest{
			Key:   []byte("x"),
			Value: make([]byte, 3*caller.SmallResponse),
		},
	}}, {Request: &pb.RequestOp_RequestRange{
		RequestRange: &pb.RangeRequest{Key: []byte("x")}}}}}), txn)
	must(t, err)
	f.Submit()
	var d pb.DeleteRangeResponse
	must(t, proto.Unmarshal(del.once(t).msg, &d))
	var x pb.TxnResponse
	must(t, proto.Unmarshal(txn.once(t).msg, &x))
	if d.Deleted != 1 || len(d.PrevKvs) != 1 || !x.Succeeded || len(x.Responses[1].GetResponseRange().Kvs) != 1 {
		t.Fatalf("got delete response %v and Succeeded = %v; want 1 pair deleted, true, and 1 pair read",
			&d, x.Succeeded)
	}
	flusher.mu.Lock()
	defer flusher.mu.Unlock()
	if flusher.n == 0 {
		t.Fatal("the responses were never flushed")
	}
}

func mustMarshal(t testing.TB, m proto.Message) []byte {
	t.Helper()
	b, err := proto.Marshal(m)
	must(t, err)
	return b
}

// TestAsyncEnds covers all the ways in which an asynchronous request can end without a result.
func TestAsyncEnds(t *testing.T) {
	put := &pb.PutRequest{Key: []byte("k")}
	for _, c := range []struct {
		name  string
		cause error
		want  error
	}{
		{"client gone", context.Canceled, errs.ErrRawCanceled},
		{"deadline", context.DeadlineExceeded, errs.ErrRawDeadline},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := newFixture(t, false, nil)
			w, r := newTold(), newTold()
			id, err := start(f.Put, putRequest(t, put), w)
			must(t, err)
			f.Submit()
			rid, err := start(f.Reads.Range, rangeRequest(t, &pb.RangeRequest{Key: []byte("k")}), r)
			must(t, err)
			if rid == 0 {
				t.Fatal("a read of one key without a leader is not pending")
			}
			for _, n := range []uint64{id, rid, id, rid} { // the second calls have no effect
				f.Abandon(n, c.cause)
			}
			for _, d := range []*told{w, r} {
				if got := d.once(t); !errors.Is(got.err, c.want) {
					t.Fatalf("abandoned request: got error %v, want %v", got.err, c.want)
				}
			}
		})
	}
	t.Run("request timeout", func(t *testing.T) {
		f := newFixture(t, false, nil)
		w, r := newTold(), newTold()
		_, err := start(f.Put, putRequest(t, put), w)
		must(t, err)
		f.Submit()
		_, err = start(f.Reads.Range, rangeRequest(t, &pb.RangeRequest{Key: []byte("k")}), r)
		must(t, err)
		if got := advanceUntil(f, time.Second, w.got, "the timeout"); !errors.Is(got.err, errs.ErrRawDeadline) {
			t.Fatalf("write that timed out: got error %v, want %v", got.err, errs.ErrRawDeadline)
		}
		if got := advanceUntil(f, time.Second, r.got, "the timeout"); !errors.Is(got.err, errs.ErrTimeout) {
			t.Fatalf("read that timed out: got error %v, want %v", got.err, errs.ErrTimeout)
		}
	})
	t.Run("stop", func(t *testing.T) {
		f := newFixture(t, false, nil)
		w, r := newTold(), newTold()
		_, err := start(f.Put, putRequest(t, put), w)
		must(t, err)
		f.Submit()
		_, err = start(f.Reads.Range, rangeRequest(t, &pb.RangeRequest{Key: []byte("k")}), r)
		must(t, err)
		f.stop()
		for _, d := range []*told{w, r} {
			if got := d.once(t); !errors.Is(got.err, errs.ErrStopped) {
				t.Fatalf("request pending at shutdown: got error %v, want %v", got.err, errs.ErrStopped)
			}
		}
		late := newTold()
		if _, err := start(f.Put, putRequest(t, put), late); !errors.Is(err, errs.ErrStopped) {
			t.Fatalf("Put after shutdown: got error %v, want %v", err, errs.ErrStopped)
		}
	})
	t.Run("too large", func(t *testing.T) {
		f := newFixture(t, true, func(c *Config) { c.MaxRequestBytes = 100 })
		if _, err := start(f.Put,
			putRequest(t, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 200)}),
			newTold(),
		); !errors.Is(
			err,
			errs.ErrRequestTooLarge,
		) {
			t.Fatalf("Put above the size limit: got error %v, want %v", err, errs.ErrRequestTooLarge)
		}
	})
	t.Run("refused by the machine", func(t *testing.T) {
		f := newFixture(t, true, nil)
		w := newTold()
		_, err := start(f.Put, putRequest(t, &pb.PutRequest{Key: []byte("k"), Lease: 99}), w)
		must(t, err)
		f.Submit()
		if got := w.once(t); !errors.Is(got.err, errs.ErrLeaseNotFound) {
			t.Fatalf("put with an unknown lease: got error %v, want %v", got.err, errs.ErrLeaseNotFound)
		}
	})
}

// These are the limits of package readsvc for reading inline, and the keys in the first message of a stream.
const (
	smallRange     = 64
	smallTxn       = 16
	sourceBytes    = 128 << 10
	firstChunkKeys = 10
)

// TestReadsNow checks that a single member serves small reads inline, and declines reads that are large or
// need the other members.
func TestReadsNow(t *testing.T) {
	f := newFixture(t, true, nil)
	for i := range 2 * smallRange {
		must(t, f.put(&pb.PutRequest{Key: fmt.Appendf(nil, "k%03d", i), Value: []byte("v")}))
	}
	read := func(p *pb.RangeRequest) (*pb.RangeResponse, bool) {
		t.Helper()
		msg, ok, err := inline(f.Reads.Range, rangeRequest(t, p), nil)
		must(t, err)
		var r pb.RangeResponse
		must(t, proto.Unmarshal(msg, &r))
		return &r, ok
	}
	if r, ok := read(&pb.RangeRequest{Key: []byte("k001")}); !ok || len(r.Kvs) != 1 {
		t.Fatalf("Range of one key: got ok = %v and %v, want true and 1 pair", ok, r)
	}
	if r, ok := read(
		&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 5},
	); !ok || len(r.Kvs) != 5 ||
		r.Count != 2*smallRange {
		t.Fatalf("Range with limit 5: got ok = %v and %v, want true, 5 pairs and count %d", ok, r, 2*smallRange)
	}
	if r, ok := read(
		&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), CountOnly: true},
	); !ok ||
		r.Count != 2*smallRange {
		t.Fatalf("Range with CountOnly: got ok = %v and %v, want true and count %d", ok, r, 2*smallRange)
	}
	for name, p := range map[string]*pb.RangeRequest{
		"all":          {Key: []byte("k"), RangeEnd: []byte("l")},
		"sorted":       {Key: []byte("k"), RangeEnd: []byte("l"), Limit: 5, SortOrder: pb.RangeRequest_DESCEND},
		"filtered":     {Key: []byte("k"), RangeEnd: []byte("l"), Limit: 5, MinModRevision: 7},
		"old revision": {Key: []byte("k"), RangeEnd: []byte("l"), Limit: 5, Revision: 9},
	} {
		if _, ok := read(p); ok {
			t.Errorf("%s: Range served the read on the caller's goroutine, want it declined", name)
		}
	}
	get := func(n int) *pb.TxnRequest {
		r := &pb.TxnRequest{}
		for range n {
			r.Success = append(
				r.Success,
				&pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k001")}}},
			)
		}
		return r
	}
	if _, ok, err := inline(f.Txn, txnRequest(t, get(2)), nil); !ok || err != nil {
		t.Fatalf("Txn = %v, %v; want true, nil", ok, err)
	}
	if _, ok, _ := inline(f.Txn, txnRequest(t, get(smallTxn+1)), nil); ok {
		t.Fatal("a large transaction was read on the caller's goroutine")
	}
	other := newFixture(t, false, nil)
	one := &pb.RangeRequest{Key: []byte("k")}
	if _, ok, _ := inline(other.Reads.Range, rangeRequest(t, one), nil); ok {
		t.Fatal("Range served a linearizable read without a leader")
	}
	one.Serializable = true
	if _, ok, err := inline(other.Reads.Range, rangeRequest(t, one), nil); !ok || err != nil {
		t.Fatalf("serializable Range = %v, %v; want true, nil", ok, err)
	}
	if !other.Space.HasSpace(1) {
		t.Fatal("HasSpace = false without a quota")
	}
}

// TestAsyncReadsShareARound checks that asynchronous reads in a cluster wait for a read-index round without using a
// goroutine per read, both on the leader and on followers.
func TestAsyncReadsShareARound(t *testing.T) {
	c := newCluster(t, 3, nil)
	l := c.leader()
	result(c, "a put", later(func() error {
		_, err := caller.Whole(
			l.Put(caller.Blocking(context.Background()), putRequest(t, &pb.PutRequest{Key: []byte("k"), Value: []byte("v")})),
		)
		return err
	}))
	for _, nd := range c.all() {
		if _, ok, _ := inline(nd.Reads.Range, rangeRequest(t, &pb.RangeRequest{Key: []byte("k")}), nil); ok {
			t.Fatal("Range served a linearizable read in a cluster of three without asking a quorum")
		}
		var all []*told
		for range 20 {
			d := newTold()
			all = append(all, d)
			id, err := start(nd.Reads.Range, rangeRequest(t, &pb.RangeRequest{Key: []byte("k")}), d)
			if id == 0 || err != nil {
				t.Fatalf("Range: got ID %d and error %v, want it to be pending", id, err)
			}
		}
		for _, d := range all {
			r := result(c, "a read", d.got)
			must(t, r.err)
			var resp pb.RangeResponse
			must(t, proto.Unmarshal(r.msg, &resp))
			if len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != "v" {
				t.Fatalf("got %v, want one key with value v", &resp)
			}
		}
	}
}

// TestRenewNow checks that a lease is renewed at once if the leadership is confirmed, unless its remaining
// TTL is in the log.
func TestRenewNow(t *testing.T) {
	f := newFixture(t, true, nil)
	res, err := f.leaseGrant(t.Context(), &wire.LeaseGrantRequest{TTL: 60})
	must(t, err)
	if ttl, ok, err := f.Leases.RenewNow(nil, base.LeaseID(res.ID)); !ok || err != nil || ttl != 60 {
		t.Fatalf("RenewNow = %v, %v, %v; want 60, true, nil", ttl, ok, err)
	}
	f.Leases.Applied(&state.Result{Checkpoints: []lease.Info{{ID: base.LeaseID(res.ID), Remaining: 33}}})
	if _, ok, _ := f.Leases.RenewNow(nil, base.LeaseID(res.ID)); ok {
		t.Fatal("RenewNow succeeded, want it declined because the next leader would expire the lease early")
	}
	if _, ok, err := f.Leases.RenewNow(nil, 12345); !ok || !errors.Is(err, errs.ErrLeaseNotFound) {
		t.Fatalf("RenewNow of an unknown lease = %v, %v; want true, ErrLeaseNotFound", ok, err)
	}
	if _, ok, _ := newFixture(t, false, nil).Leases.RenewNow(nil, 1); ok {
		t.Fatal("RenewNow succeeded on a member that is not the leader")
	}
}

// TestReadAllocations limits the server's allocations for a single-key read.
func TestReadAllocations(t *testing.T) {
	f := newFixture(t, true, nil)
	must(t, f.put(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 100)}))
	r := rangeRequest(t, &pb.RangeRequest{Key: []byte("k")})
	c := &caller.Call{}
	n := testing.AllocsPerRun(100, func() {
		if resp, err := f.Reads.Range(c, r); resp.Bytes == nil || err != nil {
			t.Fatalf("Range = %v, %v; want a response in the scratch buffer", resp, err)
		}
	})
	if n > 4 {
		t.Errorf("got %v allocations per Range, want at most 4", n)
	}
}

// TestFailedBatchGetsResponses checks that when an entry fails, the requests applied earlier in its batch get an
// error.
func TestFailedBatchGetsResponses(t *testing.T) {
	f := newFixture(t, true, nil)
	c := newTold()
	w := f.waiters.new()
	w.id, w.to, w.kind, w.start = 77, c, wire.KindPut, f.clock.Now()
	f.waiters.put(w)
	good := wire.AppendRaftRequest(
		nil,
		wire.RequestHeader{ID: w.id},
		wire.KindPut,
		putRequest(t, &pb.PutRequest{Key: []byte("a")}).Raw,
	)
	next := f.applied.Load() + 1
	entry := func(index uint64, data []byte) *raftpb.Entry {
		return &raftpb.Entry{Index: &index, Term: proto.Uint64(1), Data: data}
	}
	var err error
	must(
		t,
		f.OnApply(
			t.Context(),
			func() { err = f.Applier.Apply([]*raftpb.Entry{entry(next, good), entry(next+1, []byte{0xff})}, nil) },
		),
	)
	if err == nil {
		t.Fatal("the second entry was applied")
	}
	select {
	case r := <-c.got:
		wantErr(t, "the first one", r.err, errs.ErrStopped)
	default:
		t.Error("the first request got no response")
	}
}
