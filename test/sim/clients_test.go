package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/errs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/testing/consistency"
)

// load is the set of clients that send requests to a cluster.
type load struct {
	c       *cluster
	hurried bool // clients do not pause
	worked  atomic.Int64
	wrote   atomic.Int64
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
	all     []*client
}

func newLoad(c *cluster, callers, holders int, hurried bool) *load {
	l := &load{c: c, hurried: hurried}
	l.ctx, l.stop = context.WithCancel(context.Background())
	begin := func(run func(*client)) {
		k := l.newClient()
		l.running.Go(func() { run(k) })
	}
	for range callers {
		begin((*client).call)
	}
	for range holders {
		begin((*client).holdLeases)
	}
	return l
}

// newClient adds a client whose operations are recorded for the consistency checks. Only the main goroutine may
// call it.
func (l *load) newClient() *client {
	id := len(l.all)
	k := &client{load: l, id: id, rng: rand.New(rand.NewPCG(l.c.seed, uint64(1000+id))), seen: map[string]int64{}}
	k.as.peer = &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, byte(id/2)), Port: id}}
	if l.c.planted == everybodyIsRoot {
		k.as.peer.AuthInfo = operator.peer.AuthInfo
	}
	l.all = append(l.all, k)
	return k
}

// end stops the clients and returns their operations.
func (l *load) end() (all []consistency.Operation) {
	l.stop()
	l.running.Wait()
	for _, k := range l.all {
		all = append(all, k.ops...)
	}
	return all
}

// client is a simulated client. It sends each request to a single member.
type client struct {
	load *load
	id   int
	as   identity
	rng  *rand.Rand
	n    int              // number of calls made
	seen map[string]int64 // last known mod revision of each key, used in transaction compares
	ops  []consistency.Operation
}

const (
	callTimeout = 2 * time.Second
	thinkTime   = 60 * time.Millisecond // on average
	registers   = 5
)

// call sends requests until the workload is stopped.
func (k *client) call() {
	for k.load.ctx.Err() == nil {
		op := k.choose()
		k.do(&op)
		k.think(op.Outcome != consistency.OK)
	}
}

func (k *client) think(rejected bool) {
	if k.load.hurried && !rejected {
		return
	}
	d := time.Duration(k.rng.Int64N(int64(2 * thinkTime)))
	if rejected {
		d += 20 * time.Millisecond
	}
	passTime(k.load.ctx, d)
}

// choose returns a random request. Every put writes a unique value.
func (k *client) choose() (op consistency.Operation) {
	k.n++
	a := k.rng.IntN(registers)
	key := fmt.Sprint(consistency.KeyPrefix, a)
	other := fmt.Sprint(consistency.KeyPrefix, (a+1+k.rng.IntN(registers-1))%registers)
	put := consistency.Step{Kind: consistency.Put, Key: key, Value: fmt.Sprintf("c%d-%d", k.id, k.n)}
	get := consistency.Step{Kind: consistency.Get, Key: key}
	switch p := k.rng.IntN(20); {
	case p < 6:
		op.Kind, op.Then = consistency.Get, []consistency.Step{get}
	case p < 8:
		op.Kind, op.Then, op.Serializable = consistency.Get, []consistency.Step{get}, true
	case p < 13:
		op.Kind, op.Then = consistency.Put, []consistency.Step{put}
	case p < 14:
		op.Kind, op.Then = consistency.Delete, []consistency.Step{{Kind: consistency.Delete, Key: key}}
	case p < 15 && k.rng.IntN(2) == 0:
		also := get
		also.Key = other
		op.Kind, op.Then = consistency.Txn, []consistency.Step{get, also}
	case p < 18:
		op.Kind, op.If = consistency.Txn, []consistency.Compare{{Key: key, Mod: k.seen[key]}}
		op.Then, op.Else = []consistency.Step{put}, []consistency.Step{get}
	default:
		second := put
		second.Key, second.Value = other, put.Value+"b"
		op.Kind, op.Then = consistency.Txn, []consistency.Step{get, put, second}
	}
	return op
}

// do sends a request to a random member and records the result.
func (k *client) do(op *consistency.Operation) { k.doAt(k.load.c.some(k.rng, 1)[0], op) }

// doAt sends a request to the given member and records the result.
func (k *client) doAt(b *node, op *consistency.Operation) {
	op.Client = k.id
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	op.Member = b.place
	op.Call = k.load.c.now()
	number, err := b.ask(ctx, func(l *process) error {
		err := k.send(ctx, l, op)
		for wantsLogIn(err) && ctx.Err() == nil {
			if err = k.logIn(ctx, l); err == nil {
				err = k.send(ctx, l, op)
			}
		}
		return err
	})
	op.Return = k.load.c.now()
	op.Life, op.Outcome = number, consistency.OK
	if err != nil {
		*op = consistency.Operation{
			Client:       op.Client,
			Member:       op.Member,
			Life:         number,
			Kind:         op.Kind,
			Serializable: op.Serializable,
			Call:         op.Call,
			Return:       op.Return,
			If:           op.If,
			Then:         op.Then,
			Else:         op.Else,
			Lease:        op.Lease,
			TTL:          op.TTL,
			Outcome:      consistency.Unknown,
			Code:         codeOf(err).String(),
			Error:        err.Error(),
		}
		// A permission or limit error is a definite rejection only for key-value requests. After a lease request
		// fails with such an error, the lease may still exist.
		if errors.Is(err, errs.ErrLeaseNotFound) ||
			(errors.Is(err, errs.ErrPermissionDenied) || errors.Is(err, errs.ErrOverLimit)) && len(op.Then) > 0 {
			op.Outcome = consistency.Rejected
		}
	}
	k.remember(op)
}

func (k *client) remember(op *consistency.Operation) {
	k.ops = append(k.ops, *op)
	if op.Outcome != consistency.OK {
		return
	}
	k.load.worked.Add(1)
	for i, s := range op.Taken() {
		switch {
		case s.Kind == consistency.Put:
			k.seen[s.Key] = op.Revision
			k.load.wrote.Add(1)
		case op.Results[i].KV == nil || s.Kind == consistency.Delete:
			k.seen[s.Key] = 0
		default:
			k.seen[s.Key] = op.Results[i].KV.Mod
		}
	}
}

// These errors are returned when a client cannot reach a member.
var (
	errDown = errs.New(errs.Unavailable, "sim: connection refused")
	errGone = errs.New(errs.Unavailable, "sim: connection lost")
)

// ask calls f with the member process that is running on the node, and returns that process's number.
func (b *node) ask(ctx context.Context, f func(*process) error) (number int64, err error) {
	passTime(ctx, time.Duration(b.place%3)*100*time.Microsecond) // latency of the request
	if !b.pause.pass(ctx) {
		return 0, ctx.Err()
	}
	l := b.process.Load()
	if l == nil || !l.serves() {
		return 0, errDown
	}
	err = f(l)
	if !b.pause.pass(ctx) {
		// The member may have responded, but it was paused before the client received the response.
		return 0, ctx.Err()
	}
	if l.isGone() || b.isDark() {
		return 0, errGone
	}
	return l.number, err
}

// isDark reports whether the disk has lost power, even if the member process has not noticed yet.
func (b *node) isDark() bool {
	b.c.mu.Lock()
	disk := b.disk
	b.c.mu.Unlock()
	_, err := disk.List("")
	return errors.Is(err, memfs.ErrPowerLost)
}

func codeOf(err error) codes.Code {
	var known *errs.Error
	switch {
	case errors.As(err, &known):
		return codes.Code(known.Code)
	case errors.Is(err, context.DeadlineExceeded):
		return codes.DeadlineExceeded
	}
	return codes.Unknown
}

// send sends the request to the server, as package rpc would.
func (k *client) send(ctx context.Context, l *process, op *consistency.Operation) error {
	switch op.Kind {
	case consistency.Grant, consistency.KeepAlive, consistency.Revoke:
		return k.sendLease(ctx, l, op)
	case consistency.Txn:
		return k.sendTxn(ctx, l, op)
	case consistency.Get:
		var r pb.RangeResponse
		serializable := op.Serializable || l.node.c.planted == readsWithoutRound
		if err := l.carry(
			ctx,
			k.as,
			&pb.RangeRequest{Key: []byte(op.Then[0].Key), Serializable: serializable},
			&r,
		); err != nil {
			return err
		}
		op.Revision, op.Results = r.Header.Revision, []consistency.Result{{KV: first(r.Kvs)}}
	case consistency.Put:
		var r pb.PutResponse
		if err := l.carry(ctx, k.as, putOf(op.Then[0]), &r); err != nil {
			return err
		}
		op.Revision, op.Results = r.Header.Revision, []consistency.Result{{KV: pairOf(r.PrevKv)}}
	case consistency.Delete:
		var r pb.DeleteRangeResponse
		if err := l.carry(ctx, k.as, deleteOf(op.Then[0]), &r); err != nil {
			return err
		}
		op.Revision, op.Results = r.Header.Revision, []consistency.Result{{KV: first(r.PrevKvs), Deleted: r.Deleted}}
	}
	return nil
}

func (k *client) sendTxn(ctx context.Context, l *process, op *consistency.Operation) error {
	txn := &pb.TxnRequest{Success: requests(op.Then), Failure: requests(op.Else)}
	for _, c := range op.If {
		txn.Compare = append(txn.Compare, &pb.Compare{Key: []byte(c.Key), Target: pb.Compare_MOD, Result: pb.Compare_EQUAL,
			TargetUnion: &pb.Compare_ModRevision{ModRevision: c.Mod}})
	}
	var r pb.TxnResponse
	if err := l.carry(ctx, k.as, txn, &r); err != nil {
		return err
	}
	op.Revision, op.Succeeded = r.Header.Revision, r.Succeeded
	for _, x := range r.Responses {
		var res consistency.Result
		switch {
		case x.GetResponseRange() != nil:
			res.KV = first(x.GetResponseRange().Kvs)
		case x.GetResponsePut() != nil:
			res.KV = pairOf(x.GetResponsePut().PrevKv)
		case x.GetResponseDeleteRange() != nil:
			res.KV, res.Deleted = first(x.GetResponseDeleteRange().PrevKvs), x.GetResponseDeleteRange().Deleted
		}
		op.Results = append(op.Results, res)
	}
	return nil
}

func putOf(s consistency.Step) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(s.Key), Value: []byte(s.Value), Lease: s.Lease, PrevKv: true}
}

func deleteOf(s consistency.Step) *pb.DeleteRangeRequest {
	return &pb.DeleteRangeRequest{Key: []byte(s.Key), PrevKv: true}
}

func requests(steps []consistency.Step) (all []*pb.RequestOp) {
	for _, s := range steps {
		op := &pb.RequestOp{}
		switch s.Kind {
		case consistency.Put:
			op.Request = &pb.RequestOp_RequestPut{RequestPut: putOf(s)}
		case consistency.Delete:
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: deleteOf(s)}
		default:
			op.Request = &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(s.Key)}}
		}
		all = append(all, op)
	}
	return all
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
