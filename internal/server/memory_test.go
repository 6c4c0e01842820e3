package server

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
)

// newBudget returns a budget that runs until the test ends.
func newBudget(t *testing.T, total int64) *memory.Budget {
	b := memory.New(memory.Config{Total: total, Clock: clock.Real{}})
	done := later(func() error {
		b.Run(t.Context())
		return nil
	})
	t.Cleanup(func() { <-done })
	return b
}

// exhausted returns an account that has to wait for any more memory until the relieve function is called.
func exhausted(t *testing.T) (b *memory.Budget, a *memory.Account, relieve func()) {
	t.Helper()
	const total = 8 << 20
	b = newBudget(t, total)
	a = b.Open("a", 0, nil)
	used, overdraft := a.Reserve(memory.Responses), a.Reserve(memory.Responses)
	used.Add(total * 3 / 4)
	must(t, overdraft.Grow(t.Context(), 1))
	return b, a, func() {
		used.Close()
		overdraft.Close()
	}
}

// eventually waits until a condition holds.
func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for limit := time.Now().Add(patience); !holds(); runtime.Gosched() {
		if time.Now().After(limit) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// TestReadsUnderPressure checks that a client under pressure gets only small responses at once. A larger response
// waits for memory, and is then a source.
func TestReadsUnderPressure(t *testing.T) {
	f := newRoundsFixture(t, nil)
	f.fill(2, 20<<10)
	must(t, f.put(&pb.PutRequest{Key: []byte("small")}))
	_, account, relieve := exhausted(t)
	pressed := func() *told {
		c := newTold()
		c.account = account
		return c
	}
	small := &pb.RangeRequest{Key: []byte("small"), Serializable: true}
	_, err := start(f.Reads.Range, rangeRequest(t, small), pressed())
	wantErr(t, "small get", err, nil)
	_, err = start(f.Txn, txnRequest(t, txnOf(rangeOp(small))), pressed())
	wantErr(t, "small transaction", err, nil)

	get := &pb.RangeRequest{Key: []byte("k000"), Serializable: true}
	list := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Serializable: true}
	for want, c := range map[error]func() *told{nil: newTold, caller.ErrWouldBlock: pressed} {
		_, err = start(f.Reads.Range, rangeRequest(t, get), c())
		wantErr(t, "get", err, want)
		_, err = start(f.Reads.Range, rangeRequest(t, list), c())
		wantErr(t, "list", err, want)
		_, err = start(f.Txn, txnRequest(t, txnOf(rangeOp(get))), c())
		wantErr(t, "transaction", err, want)
	}

	held := account.Held()
	waiting, abandoned := pressed(), pressed()
	linearizable := rangeRequest(t, &pb.RangeRequest{Key: []byte("k000")})
	_, err = start(f.Reads.Range, linearizable, waiting)
	must(t, err)
	id, err := start(f.Reads.Range, linearizable, abandoned)
	must(t, err)
	eventually(t, "both goroutines are charged", func() bool { return account.Held() == held+2*caller.GoroutineBytes })
	f.Abandon(id, context.Canceled)
	wantErr(t, "abandoned read", abandoned.once(t).err, errs.ErrRawCanceled)
	if len(waiting.got) > 0 {
		t.Fatal("a read got its response without memory")
	}
	relieve()
	if got := waiting.once(t); got.err != nil || !got.streamed || len(got.msg) < 20<<10 {
		t.Errorf("got %d bytes, streamed = %v, error %v; want the value from a source", len(got.msg), got.streamed, got.err)
	}
	eventually(t, "all memory is released", func() bool { return account.Held() == 0 && !f.Reads.HasSources() })
}

// TestAppliedWritesOutwaitPressure checks that the large response to a write is not built while its client is under
// pressure, and that it waits for memory beyond the request timeout.
func TestAppliedWritesOutwaitPressure(t *testing.T) {
	f := newFixture(t, true, nil)
	const size = 20 << 10
	f.fill(2, size)
	_, account, relieve := exhausted(t)
	held := account.Held()
	pending := newTold()
	pending.account = account
	_, err := start(f.Put, putRequest(t, &pb.PutRequest{Key: []byte("k000"), PrevKv: true}), pending)
	must(t, err)
	f.Submit()
	blocking := newTold()
	put := putRequest(t, &pb.PutRequest{Key: []byte("k001"), PrevKv: true})
	go func() {
		blocking.Respond(f.Put(caller.Blocking(memory.NewContext(t.Context(), account)), put))
	}()
	eventually(t, "both responses wait", func() bool { return account.Held() == held+2*caller.GoroutineBytes })

	f.clock.Advance(2 * f.cfg.requestTimeout())
	f.respondTimedOut(f.clock.Now(), f.clock.Now())
	must(t, f.put(&pb.PutRequest{Key: []byte("bystander")}))
	relieve()
	for name, c := range map[string]*told{"pending": pending, "blocking": blocking} {
		got := c.once(t)
		var resp pb.PutResponse
		must(t, errors.Join(got.err, proto.Unmarshal(got.msg, &resp)))
		if !got.streamed || len(resp.PrevKv.GetValue()) != size {
			t.Errorf("%s put: got streamed = %v and a previous value of %d bytes, want true and %d",
				name, got.streamed, len(resp.PrevKv.GetValue()), size)
		}
	}
	eventually(t, "all memory is released", func() bool { return account.Held() == 0 })
}

// TestLargeWorkWaitsForMemory checks that requests that need much memory ask for it first.
func TestLargeWorkWaitsForMemory(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	long := strings.Repeat("x", 2*caller.SmallResponse)
	for i := range 100 {
		_, err := f.leaseGrant(t.Context(), &wire.LeaseGrantRequest{ID: base.LeaseID(i + 1), TTL: 600})
		must(t, err)
	}
	must(t, f.put(&pb.PutRequest{Key: []byte(long), Lease: 1}))
	f.fill(2*smallRange, 1)
	authRequest := func(kind wire.Kind, r proto.Message) func(context.Context) error {
		return func(ctx context.Context) error {
			_, _, err := f.Users.AuthRequest(ctx, kind, r)
			return err
		}
	}
	noPassword := &authpb.UserAddOptions{NoPassword: true}
	must(t, errors.Join(
		authRequest(wire.KindAuthRoleAdd, &pb.AuthRoleAddRequest{Name: long})(t.Context()),
		authRequest(wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: long, Options: noPassword})(t.Context()),
		authRequest(wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: long, Role: long})(t.Context()),
		authRequest(wire.KindAuthRoleGrantPermission,
			&pb.AuthRoleGrantPermissionRequest{Name: long, Perm: &authpb.Permission{Key: []byte(long)}})(t.Context()),
	))
	one := func(_ any, err error) error { return err }
	list := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	for name, request := range map[string]func(context.Context) error{
		"UserList": authRequest(wire.KindAuthUserList, &pb.AuthUserListRequest{}),
		"RoleList": authRequest(wire.KindAuthRoleList, &pb.AuthRoleListRequest{}),
		"UserGet":  authRequest(wire.KindAuthUserGet, &pb.AuthUserGetRequest{Name: long}),
		"RoleGet":  authRequest(wire.KindAuthRoleGet, &pb.AuthRoleGetRequest{Role: long}),
		"Range": func(ctx context.Context) error {
			return one(caller.Whole(f.Reads.Range(caller.Blocking(ctx), rangeRequest(t, list))))
		},
		"RangeStream": func(ctx context.Context) error { return f.send(ctx, list) },
		"Txn":         func(ctx context.Context) error { return f.send(ctx, txnOf(rangeOp(list))) },
		"LeaseLeases": func(ctx context.Context) error { return one(f.Leases.LeaseLeases(ctx)) },
		"LeaseTimeToLive": func(ctx context.Context) error {
			return one(f.Leases.LeaseTimeToLive(ctx, &wire.LeaseTimeToLiveRequest{ID: 1, Keys: true}))
		},
		"History": func(ctx context.Context) error {
			return one(f.Operations.History(ctx, &keelsonv1.HistoryRequest{Key: []byte("k000")}))
		},
		"SearchKeys": func(ctx context.Context) error {
			return one(f.Operations.SearchKeys(ctx, &keelsonv1.SearchKeysRequest{Key: list.Key, RangeEnd: list.RangeEnd}))
		},
		"Hash":   func(ctx context.Context) error { return one(f.Maintenance.Hash(ctx, &pb.HashRequest{})) },
		"HashKV": func(ctx context.Context) error { return one(f.Maintenance.HashKV(ctx, &pb.HashKVRequest{})) },
		"Snapshot": func(ctx context.Context) error {
			return f.Maintenance.Snapshot(ctx, nil, func(*pb.SnapshotResponse) error { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			budget, account, relieve := exhausted(t)
			ctx, reserved := caller.WithReservation(memory.NewContext(t.Context(), account), memory.Responses)
			done := later(func() error { return request(ctx) })
			eventually(t, "the request waits or ends", func() bool { return len(done) > 0 || budget.Stats().Waiting > 0 })
			if len(done) > 0 {
				t.Fatalf("the request ended without memory, with error %v", <-done)
			}
			relieve()
			must(t, await(t, done, "the response"))
			reserved.Close()
			if held := account.Held(); held != 0 {
				t.Errorf("%d bytes are still charged, want 0", held)
			}
		})
	}
}

// TestRepeatedReadIsCountedOnce checks that a read that has to be repeated on a goroutine uses up its limit only once.
func TestRepeatedReadIsCountedOnce(t *testing.T) {
	f := newFixture(t, true, nil)
	f.fill(1, sourceBytes)
	get := &pb.RangeRequest{Key: []byte("k000")}
	for name, serve := range map[string]func(*caller.Call) (caller.Response, error){
		"range": func(c *caller.Call) (caller.Response, error) { return f.Reads.Range(c, rangeRequest(t, get)) },
		"txn": func(c *caller.Call) (caller.Response, error) {
			return f.Txn(c, txnRequest(t, txnOf(rangeOp(get))))
		},
	} {
		f.Queues.SetRules(admission.ParseLimits(
			fmt.Appendf(nil, "limits: [{name: %s, match: {prefix: k}, requests: 1/s}]", name)))
		ctx := peer.NewContext(t.Context(), peerAt(1))
		first := &caller.Call{Client: caller.FromContext(ctx), Completion: newTold()}
		_, err := serve(first)
		wantErr(t, name+", first attempt", err, caller.ErrWouldBlock)
		second := first.WithContext(ctx)
		_, err = caller.Whole(serve(&second))
		wantErr(t, name+", second attempt", err, nil)
		_, err = caller.Whole(serve(caller.Blocking(ctx)))
		wantErr(t, name+", next request", err, errs.ErrOverLimit)
	}
}
