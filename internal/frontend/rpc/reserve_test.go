package rpc

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/server/caller"
)

// roomyAccount returns an account that never has to wait.
func roomyAccount() *memory.Account {
	return memory.New(memory.Config{Total: 1 << 30, Clock: clock.Real{}}).Open("a", 0, nil)
}

// TestListingHoldsUntilSent checks that the memory of a list stays reserved after the method has returned.
func TestListingHoldsUntilSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		account := roomyAccount()
		ctx, sent := context.WithCancel(memory.NewContext(t.Context(), account))
		list := listing(func(ctx context.Context, _ *struct{}) (any, error) { return nil, caller.Hold(ctx, size) })
		if _, err := list(ctx, nil); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if got := account.Held(); got != size {
			t.Errorf("%d bytes are charged before the response is sent, want %d", got, size)
		}
		sent()
		synctest.Wait()
		if got := account.Held(); got != 0 {
			t.Errorf("%d bytes are charged after the response is sent, want 0", got)
		}
	})
}

// TestDecodedTxnIsCharged checks that a transaction of tiny elements is charged for its decoded form while it is
// served, and that a long one is not decoded on the connection's reader.
func TestDecodedTxnIsCharged(t *testing.T) {
	const lists, compares = 100, 28
	inner := bytes.Repeat(inField(1, inField(3, []byte("k"))), compares)
	ops := bytes.Repeat(inField(2, inField(4, inner)), lists)
	request := rawTxn(append(ops, bytes.Repeat(inField(3, inField(4, inner)), lists)...))
	const want = 2 * lists * compares * 100

	account := roomyAccount()
	var during int64
	r := serve(t, &fakeMember{during: func() { during = account.Held() }})
	ctx := memory.NewContext(t.Context(), account)
	if _, err := r.invoke(ctx, "/etcdserverpb.KV/Txn", request, &pb.TxnResponse{}); err != nil {
		t.Fatal(err)
	}
	if after := account.Held(); during < want || after != 0 {
		t.Errorf("got charges of %d bytes during the call and %d afterward, want at least %d and 0", during, after, want)
	}

	if _, err := pb.NewKVClient(r.conn).Txn(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	async := r.member.async.(*fakeAsync)
	async.mu.Lock()
	defer async.mu.Unlock()
	if async.last != 0 {
		t.Error("the long transaction reached the server from the connection's reader, want it on a goroutine")
	}
}
