package rpc

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/peer"
)

func TestListsLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLists()
		var discarded atomic.Int64
		client := func() context.Context { return peer.NewContext(t.Context(), new(peer.Peer)) }
		build := func(ctx context.Context, bytes int, want error) func() {
			t.Helper()
			sent, err := l.build(ctx, func() (int, error) { return bytes, nil }, func() { discarded.Add(1) })
			if !errors.Is(err, want) {
				t.Errorf("%d bytes: %v, want %v", bytes, err, want)
			}
			return sent
		}
		greedy, other := client(), client()
		unread := []func(){build(greedy, 2*totalListBytes, nil)} // allowed because it is the only huge response
		for len(unread) < maxListsPerConn {
			build(greedy, 10, nil) // a small response does not keep its turn
			unread = append(unread, build(greedy, largeListBytes, nil))
		}
		canceled, cancel := context.WithCancel(greedy)
		go build(canceled, 10, context.Canceled)
		built := false
		go func() { build(greedy, 10, nil); built = true }()
		build(other, hugeListBytes, nil)()
		hugeBuilt := false
		go func() {
			build(other, hugeListBytes+1, nil)()
			hugeBuilt = true
		}()
		cancel()
		synctest.Wait()
		if built {
			t.Error("the list was built before its turn")
		}
		if hugeBuilt || discarded.Load() != 1 {
			t.Errorf("huge response without memory: built %v, discarded %d times; want it to be discarded and to wait",
				hugeBuilt, discarded.Load())
		}
		for _, sent := range unread {
			sent()
		}
		synctest.Wait()
		allFree := l.memory.TryAcquire(totalListBytes)
		if !built || !hugeBuilt || !allFree || len(l.turns) != 0 {
			t.Errorf("at the end: built %v and %v, memory free %v, %d connections; want true for all and none",
				built, hugeBuilt, allFree, len(l.turns))
		}
	})
}
