package rpc

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/peer"

	"keelson/internal/errs"
)

func TestListsLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLists()
		client := func() context.Context { return peer.NewContext(t.Context(), new(peer.Peer)) }
		build := func(ctx context.Context, bytes int, want error) func() {
			t.Helper()
			sent, err := l.build(ctx, func() (int, error) { return bytes, nil })
			if !errors.Is(err, want) {
				t.Errorf("%d bytes: %v, want %v", bytes, err, want)
			}
			return sent
		}
		greedy, other := client(), client()
		unread := []func(){build(greedy, 2*totalListBytes, nil)} // the only one
		for len(unread) < listsOfConnection {
			build(greedy, 10, nil) // it keeps no turn
			unread = append(unread, build(greedy, largeListBytes, nil))
		}
		canceled, cancel := context.WithCancel(greedy)
		go build(canceled, 10, context.Canceled)
		built := false
		go func() { build(greedy, 10, nil); built = true }()
		build(other, hugeListBytes, nil)()
		build(other, hugeListBytes+1, errs.ErrRequestTooManyRequests)
		cancel()
		if synctest.Wait(); built {
			t.Error("built without a turn")
		}
		for _, sent := range unread {
			sent()
		}
		if synctest.Wait(); !built || l.held != 0 || len(l.turns) != 0 {
			t.Errorf("built: %v; %d bytes of %d connections are held", built, l.held, len(l.turns))
		}
	})
}
