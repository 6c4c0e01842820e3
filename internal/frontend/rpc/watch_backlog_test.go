package rpc

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"keelson/internal/base"
	"keelson/internal/base/memory"
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
	"keelson/internal/testing/fakeclock"
)

// These tests run in a synctest bubble, so they can tell a client that is blocked from one that is merely slow.

// serveWithBudget returns a member whose clients share the given number of bytes. The budget's clock stands still,
// so it never resets a stream.
func serveWithBudget(t *testing.T, fake *fakeMember, total int64) *watchMember {
	t.Helper()
	budget := memory.New(memory.Config{Total: total, Clock: fakeclock.New(time.Unix(0, 0))})
	go budget.Run(t.Context())
	return serveWatch(t, fake, newHubStore(t, watch.Config{Memory: budget}))
}

// hog makes another client hold the given percentage of the budget, and returns a function that releases it.
func (m *watchMember) hog(percent int) (release func()) {
	a := m.budget.Open("hog", 0, nil)
	a.Add(memory.Responses, int(m.budget.Total())/100*percent*16/17) // an account takes 1/16 more than it uses
	return a.Close
}

// held returns how much the test's connection holds.
func (m *watchMember) held() int64 {
	var held int64
	for client, bytes := range m.budget.Stats().ByClient {
		if client != "hog" && client != "(watch events)" {
			held += bytes
		}
	}
	return held
}

// await lets the client and the member run until neither can go on, and then checks that the condition holds.
func (m *watchMember) await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	synctest.Wait()
	if !holds() {
		t.Fatalf("the budget is at %+v, want a state in which %s", m.budget.Stats(), what)
	}
}

// recvTicking is like recv, but advances the hub's clock by the given step until a response arrives.
func (m *watchMember) recvTicking(t *testing.T, stream pb.Watch_WatchClient, step time.Duration) *pb.WatchResponse {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	defer func() { stop(); <-stopped }()
	go func() {
		defer close(stopped)
		for {
			select {
			case <-time.After(time.Millisecond):
				m.clock.Advance(step)
			case <-ctx.Done():
				return
			}
		}
	}()
	return recv(t, stream)
}

func createOfSize(keyBytes int) *pb.WatchRequest {
	return createWatch(&pb.WatchCreateRequest{Key: bytes.Repeat([]byte("k"), keyBytes)})
}

// TestCreatesBeforeReading checks that a client may send all its create requests before it reads any response, and
// that everything is released with the stream.
func TestCreatesBeforeReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const many = 100_000
		m := serveWithBudget(t, &fakeMember{}, 128<<20)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		stream := m.open(t, ctx)
		for i := range many {
			ask(t, stream, createWatch(&pb.WatchCreateRequest{Key: fmt.Append(nil, i)}))
		}
		for id := range int64(many) {
			if got := recv(t, stream); !got.Created || got.Canceled || got.WatchId != id {
				t.Fatalf("response %d: got %v, want a created watcher with that ID", id, got)
			}
		}
		cancel()
		m.await(t, "the watchers are released", func() bool { return m.budget.Stats().ByPurpose[memory.Watches] == 0 })
	})
}

// TestCreateDoesNotWaitForOthers checks that a client within its share gets a watcher while others hold most of
// the memory, which idle connections can do for good.
func TestCreateDoesNotWaitForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := serveWithBudget(t, &fakeMember{}, 32<<20)
		stream := m.open(t, t.Context())
		ask(t, stream, createOfSize(1))
		recv(t, stream)
		m.hog(90)
		ask(t, stream, createOfSize(15_000))
		if got := m.recvTicking(t, stream, time.Second); !got.Created || got.Canceled {
			t.Errorf("got %v, want a created watcher", got)
		}
	})
}

// TestOwnWatchersFillShare checks that a client whose watchers fill its share can make space by canceling one, and
// that a create request is otherwise rejected in the end, without ending the stream.
func TestOwnWatchersFillShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total, keyBytes = 4 << 20, 900_000
		m := serveWithBudget(t, &fakeMember{}, total)
		stream := m.open(t, t.Context())
		for range 2 {
			ask(t, stream, createOfSize(keyBytes))
			if got := m.recvTicking(t, stream, 10*time.Millisecond); got.Canceled {
				t.Fatalf("got %v, want a created watcher", got)
			}
		}
		m.budget.SetTotal(total * 3 / 4) // the two watchers now leave no space for a third of any size
		ask(t, stream, createOfSize(100_000))
		if got := m.recvTicking(t, stream, time.Second); !got.Canceled || got.CancelReason != reasonNoMemory {
			t.Fatalf("got %v, want a rejection for lack of memory", got)
		}
		if s := m.budget.Stats(); s.Waiting != 0 || s.Waits == 0 {
			t.Errorf("after the rejection: %d waiting and %d waits, want none and some", s.Waiting, s.Waits)
		}
		progress := &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}
		ask(t, stream, createOfSize(100_000), &pb.WatchRequest{RequestUnion: progress})
		if got := m.recvTicking(t, stream, 10*time.Millisecond); got.Created || got.WatchId != -1 {
			t.Fatalf("got %v, want a progress response to overtake the create request", got)
		}
		if waiting := m.budget.Stats().Waiting; waiting != 1 {
			t.Errorf("while a create request waits: %d waiting, want 1", waiting)
		}
		ask(t, stream, cancelWatch(0))
		if got := m.recvTicking(t, stream, 10*time.Millisecond); got.Created || !got.Canceled || got.WatchId != 0 {
			t.Fatalf("got %v, want the cancellation of watcher 0 to overtake the create request", got)
		}
		if got := m.recvTicking(t, stream, 10*time.Millisecond); !got.Created || got.Canceled {
			t.Errorf("after the cancellation: got %v, want a created watcher", got)
		}
	})
}

// TestRequestFloodIsThrottled checks that a client that sends requests without reading is slowed down instead of
// filling the budget, and that it gets every response once it reads.
func TestRequestFloodIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total, many = 8 << 20, 120_000
		m := serveWithBudget(t, &fakeMember{}, total)
		stream := m.open(t, t.Context())
		rejected := createWatch(&pb.WatchCreateRequest{Key: []byte("secret")})
		var sent atomic.Int64
		go func() {
			for sent.Load() < many && stream.Send(rejected) == nil {
				sent.Add(1)
			}
		}()
		m.await(t, "the client is under pressure", m.budget.IsTight)
		for range 200 { // give an unthrottled client time to go on
			m.clock.Advance(time.Second)
			synctest.Wait()
		}
		if held, n := m.held(), sent.Load(); held > total*3/4 || n == many {
			t.Fatalf("the client holds %d bytes after %d requests, want it to be stopped below %d", held, n, total*3/4)
		}
		for i := range many {
			if got := recv(t, stream); got.CancelReason != "you may not" {
				t.Fatalf("response %d: got %v, want a rejection for lack of permission", i, got)
			}
		}
	})
}

// TestLargeCreateWhenFull checks that a large request that must wait is not kept once the account is full, and
// that the stream ends with the code after which clients try again.
func TestLargeCreateWhenFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := serveWithBudget(t, &fakeMember{}, 4<<20)
		stream := m.open(t, t.Context())
		ask(t, stream, createOfSize(1))
		recv(t, stream)
		m.hog(74)
		ask(t, stream, createOfSize(1_400_000))
		_, err := stream.Recv()
		if status.Code(err) != codes.Internal {
			t.Errorf("got error %v, want code Internal", err)
		}
	})
}

// TestRenewalsUnderPressure checks that renewals are served when there is no memory for anything else, and that
// a client that does not read their responses is slowed down until it does.
func TestRenewalsUnderPressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total, leases = 32 << 20, 200_000
		m := serveWithBudget(t, &fakeMember{ttl: func(id base.LeaseID) (int64, error) { return int64(id), nil }}, total)
		stream, err := pb.NewLeaseClient(m.conn).LeaseKeepAlive(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		m.hog(86)
		var sent atomic.Int64
		go func() {
			for sent.Load() < leases && stream.Send(&pb.LeaseKeepAliveRequest{ID: sent.Load() + 1}) == nil {
				sent.Add(1)
			}
		}()
		m.await(t, "renewals are waiting", func() bool { return sent.Load() > maxRenewalsWaiting })
		if held, n := m.held(), sent.Load(); held > 1<<20 || n == leases {
			t.Fatalf("the client holds %d bytes after %d renewals, want it to be stopped below 1 MiB", held, n)
		}
		for id := int64(1); id <= leases; id++ {
			resp, err := stream.Recv()
			if err != nil || resp.ID != id {
				t.Fatalf("response %d = %v, %v; want that ID", id, resp, err)
			}
		}
		m.await(t, "the renewals are released", func() bool {
			return m.budget.Stats().ByPurpose[memory.Requests] < caller.GoroutineBytes
		})
	})
}
