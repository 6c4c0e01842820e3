package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/testing/consistency"
)

const (
	// opTimeout is the timeout for one call.
	opTimeout = 1500 * time.Millisecond
	// registers is the number of keys that the workers share.
	registers = 6
)

// quickBackoff makes a client reconnect soon after its member is started.
func quickBackoff() backoff.Config {
	return backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.5, MaxDelay: 500 * time.Millisecond}
}

// worker is one client that makes calls sequentially.
type worker struct {
	c         *cluster
	id        int
	pinned    *member // nil if the worker uses any member
	cli       *clientv3.Client
	rng       *rand.Rand
	think     time.Duration // average pause between calls
	valueSize int           // size of the values that runBulk writes
	seen      map[string]int64
	worked    *atomic.Int64 // run.worked
	ops       []consistency.Operation
}

// run makes calls until the context is done. It lets the call in progress finish.
func (w *worker) run(ctx context.Context) {
	defer func() { w.cli.Close() }()
	for n := 0; ctx.Err() == nil; n++ {
		if w.pinned != nil && w.pinned.isRemoved() {
			w.move()
		}
		op := w.choose(n)
		w.do(&op)
		pause := time.Duration(w.rng.Int64N(int64(2 * w.think)))
		if op.Outcome != consistency.OK {
			pause += 30 * time.Millisecond // calls to a stopped member fail immediately
		}
		wait(ctx, pause)
	}
}

// move selects another member if the worker's current member has been removed.
func (w *worker) move() {
	w.cli.Close()
	ms := w.c.present()
	w.pinned = ms[w.rng.IntN(len(ms))]
	w.cli = w.c.client(w.pinned)
}

// choose returns a random operation. Every value is written only once in a history.
func (w *worker) choose(n int) consistency.Operation {
	key := func() string { return fmt.Sprint(consistency.KeyPrefix, w.rng.IntN(registers)) }
	value := fmt.Sprintf("c%d-%d", w.id, n)
	put := func(k string) consistency.Step { return consistency.Step{Kind: consistency.Put, Key: k, Value: value} }
	get := func(k string) consistency.Step { return consistency.Step{Kind: consistency.Get, Key: k} }
	one := func(kind string, s consistency.Step) consistency.Operation {
		return consistency.Operation{Kind: kind, Then: []consistency.Step{s}}
	}
	a := key()
	b := key()
	for b == a {
		b = key()
	}
	switch p := w.rng.IntN(100); {
	case p < 28:
		return one(consistency.Get, get(a))
	case p < 40:
		op := one(consistency.Get, get(a))
		op.Serializable = true
		return op
	case p < 62:
		return one(consistency.Put, put(a))
	case p < 66:
		return one(consistency.Delete, consistency.Step{Kind: consistency.Delete, Key: a})
	case p < 82: // compare and swap
		return consistency.Operation{
			Kind: consistency.Txn,
			If:   []consistency.Compare{{Key: a, Mod: w.seen[a]}},
			Then: []consistency.Step{put(a)},
			Else: []consistency.Step{get(a)},
		}
	case p < 90: // several keys at once
		return consistency.Operation{Kind: consistency.Txn, Then: []consistency.Step{get(a), put(a), put(b)}}
	case p < 95: // delete one key and put another
		return consistency.Operation{Kind: consistency.Txn, If: []consistency.Compare{{Key: a, Mod: w.seen[a]}},
			Then: []consistency.Step{{Kind: consistency.Delete, Key: a}, put(b)}, Else: []consistency.Step{get(a), get(b)}}
	default: // read two keys at the same revision
		return consistency.Operation{Kind: consistency.Txn, Then: []consistency.Step{get(a), get(b)}}
	}
}

// do makes the call and records it.
func (w *worker) do(op *consistency.Operation) {
	op.Client, op.Member = w.id, -1
	life := int64(0)
	if w.pinned != nil {
		op.Member, life = w.pinned.number, w.pinned.life.Load()
	}
	// Avoid the run's context, because canceling it would leave one more call with an unknown outcome.
	ctx, cancel := context.WithTimeout(context.Background(), opTimeout)
	defer cancel()
	op.Call = w.c.now()
	err := w.send(ctx, op)
	op.Return = w.c.now()
	op.Outcome = consistency.OK
	if err != nil {
		op.Outcome, op.Code, op.Error = outcomeOf(err), codeOf(err), err.Error()
	}
	if op.Outcome == consistency.OK {
		w.worked.Add(1)
	}
	if w.pinned != nil && w.pinned.life.Load() == life {
		op.Life = life
	}
	for i, s := range op.Taken() {
		if op.Outcome != consistency.OK {
			break
		}
		switch {
		case s.Kind == consistency.Put:
			w.seen[s.Key] = op.Revision
		case s.Kind == consistency.Get && op.Results[i].KV != nil:
			w.seen[s.Key] = op.Results[i].KV.Mod
		case s.Kind == consistency.Get:
			w.seen[s.Key] = 0
		}
	}
	// The record stores digests in place of large values.
	for _, steps := range [][]consistency.Step{op.Then, op.Else} {
		for i := range steps {
			steps[i].Value = consistency.Digest([]byte(steps[i].Value))
		}
	}
	w.ops = append(w.ops, *op)
}

// outcomeOf classifies the result of a call. Only an error from the state machine guarantees that
// nothing changed; after any other error the outcome is unknown.
func outcomeOf(err error) string {
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return consistency.Rejected
	}
	return consistency.Unknown
}

// codeOf returns the error's gRPC code.
func codeOf(err error) string {
	var known rpctypes.EtcdError
	switch {
	case errors.As(err, &known):
		return known.Code().String()
	case errors.Is(err, context.DeadlineExceeded):
		return codes.DeadlineExceeded.String()
	default:
		return status.Code(err).String()
	}
}

// send makes the call and adds the response to op.
func (w *worker) send(ctx context.Context, op *consistency.Operation) error {
	switch op.Kind {
	case consistency.Grant:
		r, err := w.cli.Grant(ctx, op.TTL)
		if err == nil {
			op.Lease, op.TTL = int64(r.ID), r.TTL
		}
		return err
	case consistency.KeepAlive:
		r, err := w.cli.KeepAliveOnce(ctx, clientv3.LeaseID(op.Lease))
		if err == nil {
			op.TTL = r.TTL
		}
		return err
	case consistency.TimeToLive:
		r, err := w.cli.TimeToLive(ctx, clientv3.LeaseID(op.Lease))
		if err == nil {
			op.TTL = r.TTL
		}
		return err
	case consistency.Revoke:
		_, err := w.cli.Revoke(ctx, clientv3.LeaseID(op.Lease))
		return err
	case consistency.Txn:
		return w.sendTxn(ctx, op)
	}
	request := requestOf(op.Then[0])
	if op.Serializable {
		request = clientv3.OpGet(op.Then[0].Key, clientv3.WithSerializable())
	}
	r, err := w.cli.Do(ctx, request)
	if err != nil {
		return err
	}
	switch op.Kind {
	case consistency.Get:
		op.Revision = r.Get().Header.Revision
		op.Results = []consistency.Result{{KV: first(r.Get().Kvs)}}
	case consistency.Put:
		op.Revision = r.Put().Header.Revision
		op.Results = []consistency.Result{{KV: pairOf(r.Put().PrevKv)}}
	case consistency.Delete:
		op.Revision = r.Del().Header.Revision
		op.Results = []consistency.Result{{KV: first(r.Del().PrevKvs), Deleted: r.Del().Deleted}}
	}
	return nil
}

func (w *worker) sendTxn(ctx context.Context, op *consistency.Operation) error {
	var compares []clientv3.Cmp
	for _, c := range op.If {
		compares = append(compares, clientv3.Compare(clientv3.ModRevision(c.Key), "=", c.Mod))
	}
	r, err := w.cli.Txn(ctx).If(compares...).Then(requests(op.Then)...).Else(requests(op.Else)...).Commit()
	if err != nil {
		return err
	}
	op.Revision, op.Succeeded = r.Header.Revision, r.Succeeded
	for _, x := range r.Responses {
		switch {
		case x.GetResponseRange() != nil:
			op.Results = append(op.Results, consistency.Result{KV: first(x.GetResponseRange().Kvs)})
		case x.GetResponsePut() != nil:
			op.Results = append(op.Results, consistency.Result{KV: pairOf(x.GetResponsePut().PrevKv)})
		case x.GetResponseDeleteRange() != nil:
			d := x.GetResponseDeleteRange()
			op.Results = append(op.Results, consistency.Result{KV: first(d.PrevKvs), Deleted: d.Deleted})
		}
	}
	return nil
}

func requests(steps []consistency.Step) []clientv3.Op {
	var ops []clientv3.Op
	for _, s := range steps {
		ops = append(ops, requestOf(s))
	}
	return ops
}

// requestOf returns the request of a step. Writes also return the previous value.
func requestOf(s consistency.Step) clientv3.Op {
	switch s.Kind {
	case consistency.Put:
		return clientv3.OpPut(s.Key, s.Value, clientv3.WithPrevKV(), clientv3.WithLease(clientv3.LeaseID(s.Lease)))
	case consistency.Delete:
		return clientv3.OpDelete(s.Key, clientv3.WithPrevKV())
	default:
		return clientv3.OpGet(s.Key)
	}
}

func first(kvs []*mvccpb.KeyValue) *consistency.Pair {
	if len(kvs) == 0 {
		return nil
	}
	return pairOf(kvs[0])
}

func pairOf(kv *mvccpb.KeyValue) *consistency.Pair {
	if kv == nil {
		return nil
	}
	return &consistency.Pair{
		Value:   consistency.Digest(kv.Value),
		Create:  kv.CreateRevision,
		Mod:     kv.ModRevision,
		Version: kv.Version,
		Lease:   kv.Lease,
	}
}

// bulkKeys is the number of keys with bulk data. It is small to limit the members' memory use and
// the size of the final history.
const bulkKeys = 4

// runBulk fills the members' logs, for histories with full disks. Most requests are txns whose condition is
// false. Such txns are logged in full but change nothing, so watches do not have to transfer the data.
func (w *worker) runBulk(ctx context.Context) {
	defer func() { w.cli.Close() }()
	for n := 0; ctx.Err() == nil; n++ {
		value := fmt.Sprintf("c%d-%d", w.id, n) + strings.Repeat(".", w.valueSize)
		put := []consistency.Step{{Kind: consistency.Put, Key: fmt.Sprint("b/", n%bulkKeys), Value: value}}
		if n%8 == 0 {
			w.do(&consistency.Operation{Kind: consistency.Put, Then: put})
		} else {
			w.do(&consistency.Operation{Kind: consistency.Txn, If: []consistency.Compare{{Key: "b/none", Mod: 1}}, Then: put})
		}
		wait(ctx, w.think)
	}
}
