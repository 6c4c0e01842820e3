package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
)

// peerAt returns a new connection from the given host.
func peerAt(host byte) *peer.Peer {
	return &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, host)}}
}

func toldAt(p *peer.Peer) *told {
	c := newTold()
	c.Client = caller.FromContext(peer.NewContext(context.Background(), p))
	return c
}

// backlog pauses applying until resume is called. One client sends puts k0 to k999, and another client sends
// one put before and one after them, for a total of 1002.
func (f *fixture) backlog() (calls []*told, ids []uint64, greedy *peer.Peer, resume func()) {
	stopped, proceed := make(chan struct{}), make(chan struct{})
	resume = sync.OnceFunc(func() { close(proceed) })
	f.t.Cleanup(resume)
	later(func() error { return f.OnApply(context.Background(), func() { close(stopped); <-proceed }) })
	await(f.t, stopped, "the apply goroutine")
	put := func(from *peer.Peer, key string) {
		c := toldAt(from)
		id, err := start(f.Put, putRequest(f.t, &pb.PutRequest{Key: []byte(key)}), c)
		must(f.t, err)
		calls, ids = append(calls, c), append(ids, id)
	}
	greedy = peerAt(2)
	put(peerAt(1), "before")
	for i := range 1000 {
		put(greedy, fmt.Sprint("k", i))
	}
	put(peerAt(1), "after")
	f.Submit()
	return calls, ids, greedy, resume
}

func TestModestClientPassesBacklog(t *testing.T) {
	for _, fair := range []bool{true, false} {
		f := newFixture(t, true, func(c *Config) { c.Admission.Fair = fair })
		calls, _, _, resume := f.backlog()
		resume()
		var last int64
		for i, c := range calls {
			r, resp := c.once(t), &pb.PutResponse{}
			must(t, errors.Join(r.err, proto.Unmarshal(r.msg, resp)))
			if passed := resp.Header.Revision < last; passed != (fair && i == len(calls)-1) {
				t.Fatalf("fair=%v: put %d has revision %d after %d; want only the last put to overtake, if fair",
					fair, i, resp.Header.Revision, last)
			}
			last = resp.Header.Revision
		}
	}
}

func TestRejectedWritesAreNotApplied(t *testing.T) {
	f := newFixture(t, true, nil)
	calls, ids, greedy, resume := f.backlog()
	kube := toldAt(greedy)
	_, err := start(f.Txn, txnRequest(t, &pb.TxnRequest{Success: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("/registry/pods/a")}}},
	}}), kube)
	must(t, err)
	const canceled = 900
	f.Abandon(ids[canceled], context.Canceled)
	for i := range 6 { // as if writes were applied all the time
		f.Queues.Applied(&admission.Ticket{}, 0, f.clock.Now().Add(time.Duration(i)*time.Second))
	}
	f.tickQueues(f.clock.Now().Add(5 * time.Second))
	wantErr(t, "transaction of Kubernetes", kube.once(t).err, errs.ErrProposalDropped)
	resume()
	applied := int64(0)
	for i, c := range calls {
		switch err := c.once(t).err; {
		case i == canceled:
			wantErr(t, "canceled put", err, errs.ErrRawCanceled)
		case err == nil:
			applied++
		default:
			wantErr(t, "put", err, errs.ErrOverLimit)
		}
	}
	must(t, f.put(&pb.PutRequest{Key: []byte("last")}))
	if got := f.revision() - 2; got != applied || applied > 500 {
		t.Errorf("%d writes were applied and %d acknowledged, want equal counts of at most 500", got, applied)
	}
}

func TestLimitsCountOnlyWithPermission(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	f.Queues.SetRules(admission.ParseLimits([]byte("limits: [{name: a, match: {prefix: k}, requests: 2/s}]")))
	for _, k := range []struct {
		user string
		want error
	}{{"ann", errs.ErrPermissionDenied}, {"root", nil}, {"root", errs.ErrOverLimit}} {
		ctx := peer.NewContext(withMeta("token", login(t, f.Server, k.user, k.user[:1])), peerAt(1))
		_, _, err := inline(f.Reads.Range,
			rangeRequest(t, &pb.RangeRequest{Key: []byte("k"), Serializable: true}),
			caller.FromContext(ctx))
		wantErr(t, "get of "+k.user, err, k.want)
		_, err = f.Put(caller.Blocking(ctx), putRequest(t, &pb.PutRequest{Key: []byte("k")}))
		wantErr(t, "put of "+k.user, err, k.want)
	}
}

func txnOf(ops ...*pb.RequestOp) *pb.TxnRequest { return &pb.TxnRequest{Success: ops} }

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

// send sends a KV request as package rpc would, and reads the response. A RangeRequest is streamed.
func (f *fixture) send(ctx context.Context, m proto.Message) (err error) {
	switch m := m.(type) {
	case *pb.PutRequest:
		_, err = caller.Whole(f.Put(caller.Blocking(ctx), putRequest(f.t, m)))
	case *pb.TxnRequest:
		_, err = caller.Whole(f.Txn(caller.Blocking(ctx), txnRequest(f.t, m)))
	case *pb.RangeRequest:
		err = f.Reads.RangeStream(ctx, rangeRequest(f.t, m), func(src caller.RangeSource) error { src.Close(); return nil })
	case *pb.DeleteRangeRequest:
		var r wire.DeleteRangeRequest
		body, _ := proto.Marshal(m)
		must(f.t, r.UnmarshalWire(body))
		_, err = caller.Whole(f.DeleteRange(caller.Blocking(ctx), &r))
	}
	return err
}

// TestLimitsOfEachRequest checks that the first request uses up the limit and the second is rejected.
func TestLimitsOfEachRequest(t *testing.T) {
	k := []byte("k")
	before, after := []byte("a"), []byte("z")
	nested := &pb.RequestOp{
		Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Failure: []*pb.RequestOp{putOp("k")}}},
	}
	for _, c := range []struct {
		limit   string
		request proto.Message
		second  error
	}{
		{"requests: 1/s", &pb.DeleteRangeRequest{Key: k}, errs.ErrOverLimit},
		{"requests: 1/s", &pb.RangeRequest{Key: k}, errs.ErrOverLimit},
		{"requests: 1/s", txnOf(rangeOp(&pb.RangeRequest{Key: k})), errs.ErrOverLimit},
		{"requests: 1/s", txnOf(putOp("a"), nested), errs.ErrOverLimit},
		{"requests: 1/s", &pb.TxnRequest{Compare: []*pb.Compare{{Key: k}}}, errs.ErrOverLimit},
		{"requests: 1/s", txnOf(putOp("a")), nil},
		{"requests: 1/s", &pb.RangeRequest{Key: before, RangeEnd: after}, errs.ErrOverLimit},
		{"requests: 1/s", &pb.DeleteRangeRequest{Key: before, RangeEnd: after}, errs.ErrOverLimit},
		{"requests: 1/s", txnOf(rangeOp(&pb.RangeRequest{Key: before, RangeEnd: after})), errs.ErrOverLimit},
		{"requests: 1/s", &pb.TxnRequest{Compare: []*pb.Compare{{Key: before, RangeEnd: after}}}, errs.ErrOverLimit},
		{"requests: 1/s", &pb.RangeRequest{Key: before, RangeEnd: k}, nil},
		{"written: 1kB/s", &pb.PutRequest{Key: k, IgnoreValue: true}, errs.ErrOverLimit},
		{"size: 1B", &pb.PutRequest{Key: k, IgnoreValue: true}, nil},
	} {
		f := newFixture(t, true, nil)
		must(t, f.put(&pb.PutRequest{Key: k, Value: make([]byte, 900)}))
		f.Queues.SetRules(admission.ParseLimits([]byte("limits: [{name: a, match: {prefix: k}, " + c.limit + "}]")))
		ctx := peer.NewContext(t.Context(), peerAt(1))
		must(t, f.send(ctx, c.request))
		wantErr(t, fmt.Sprint(c.limit, " ", c.request), f.send(ctx, c.request), c.second)
	}
}

func TestLanesOfWrites(t *testing.T) {
	f := newFixture(t, true, nil)
	for _, c := range []struct {
		kind    wire.Kind
		request proto.Message
		lane    admission.Lane
	}{
		{wire.KindTxn, txnOf(putOp("/registry/leases/kube-system/kube-scheduler")), admission.Vital},
		{wire.KindTxn, txnOf(putOp("/registry/leases/kube-node-lease/a")), admission.Normal},
		{wire.KindPut, &pb.PutRequest{Key: []byte("/registry/masterleases/10.0.0.1")}, admission.Vital},
		{wire.KindLeaseRevoke, &pb.LeaseRevokeRequest{ID: 1}, admission.Vital},
		{wire.KindLeaseGrant, &pb.LeaseGrantRequest{TTL: 5}, admission.Normal},
	} {
		body, err := proto.Marshal(c.request)
		must(t, err)
		w := &waiter{kind: c.kind, from: admission.Origin{Peer: peerAt(1)}}
		f.setTicket(w, body, 0)
		if !w.hasTicket() || w.ticket.Lane != c.lane || w.ticket.NoExpiry != (c.kind == wire.KindLeaseGrant) {
			t.Errorf("%v: got lane %v and NoExpiry %v, want lane %v and NoExpiry only for a lease grant",
				c.request, w.ticket.Lane, w.ticket.NoExpiry, c.lane)
		}
	}
}

// withBulkKeys returns a member with so many keys starting with "k" that reading them all is a bulk read.
func withBulkKeys(t *testing.T) *fixture {
	f := newFixture(t, true, nil)
	const bulkKeys = 10_000
	for i := range bulkKeys/100 + 1 {
		txn := &pb.TxnRequest{}
		for j := range 100 {
			txn.Success = append(
				txn.Success,
				&pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Append(nil, "k", i, j)}}},
			)
		}
		_, err := caller.Whole(f.Txn(caller.Blocking(t.Context()), txnRequest(t, txn)))
		must(t, err)
	}
	return f
}

func bulkRange() *pb.RangeRequest { return &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")} }

// TestEachBulkReadWaits checks that searches, and ranges in transactions and streams, need a slot too. No read is
// rejected for waiting, and the response to a write waits for a limited time.
func TestEachBulkReadWaits(t *testing.T) {
	all := bulkRange()
	for request, writes := range map[proto.Message]bool{
		txnOf(rangeOp(all)): false, txnOf(putOp("a"), rangeOp(all)): true, all: false,
		&keelsonv1.SearchKeysRequest{Key: all.Key, RangeEnd: all.RangeEnd}: false,
	} {
		f := withBulkKeys(t)
		late := f.clock.Now().Add(5 * time.Second)
		f.tickQueues(late) // no period ends after this
		take := func(host byte) (release func()) {
			other, err := f.Reads.Range(caller.Blocking(peer.NewContext(t.Context(), peerAt(host))), rangeRequest(t, all))
			must(t, err)
			defer other.Release()
			return other.Source.(grpcserver.PacedSource).AwaitTurn(1, nil)
		}
		release := take(1)
		defer take(3)() // the reserve
		done := later(func() error {
			ctx := peer.NewContext(t.Context(), peerAt(2))
			if search, ok := request.(*keelsonv1.SearchKeysRequest); ok {
				_, err := f.Operations.SearchKeys(ctx, search)
				return err
			}
			return f.send(ctx, request)
		})
		for f.Queues.Report(late).Lanes[admission.Bulk].Queued == 0 {
			runtime.Gosched()
			if len(done) > 0 {
				t.Fatalf("read %v finished at once, want it to wait for its turn", request)
			}
		}
		f.tickQueues(late)
		f.clock.Advance(time.Second) // the longest that the response to a write waits
		if !writes {
			release()
		}
		err := await(t, done, "the response")
		release()
		if err != nil {
			t.Errorf("%v: got %v, want a response", request, err)
		}
	}
}

func TestQueuedWritesTimeOutAsInEtcd(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.Admission.MaxQueueTime = config.Default().Admission.MaxQueueTime })
	calls, _, _, _ := f.backlog()
	start := f.clock.Now()
	timeout := f.cfg.requestTimeout()
	for waited := time.Duration(0); waited < timeout; waited += 500 * time.Millisecond {
		f.Queues.Applied(&admission.Ticket{}, 0, start.Add(waited)) // the cluster is busy, not down
		f.tickQueues(start.Add(waited))
	}
	f.respondTimedOut(start.Add(time.Hour), start.Add(timeout))
	const queued = 900
	want := f.leader.TimeoutError(start)
	wantErr(t, "put that was still queued at the request timeout", calls[queued].once(t).err, want)
}
