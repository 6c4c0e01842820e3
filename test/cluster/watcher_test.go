package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"keelson/internal/testing/consistency"
)

// conn returns a gRPC connection to one member. The caller closes it.
func (c *cluster) conn(m *member) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+m.at.clientAddr,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) { return c.net.dial(ctx, addr) }),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: quickBackoff(), MinConnectTimeout: patience}))
	if err != nil {
		panic(err) // nothing is dialed yet, so only an invalid configuration can fail
	}
	return conn
}

// watcher watches one member from revision 1 on and records all responses. When a watch ends, it
// starts the next one. It uses gRPC directly, because clientv3 does not show where a watch was
// resumed.
type watcher struct {
	c    *cluster
	m    *member
	rng  *rand.Rand
	prev bool

	next     int64        // all earlier revisions have arrived
	reached  atomic.Int64 // next-1, for other goroutines
	mu       sync.Mutex
	sessions []consistency.WatchSession
}

// run watches until the context ends or the member is removed.
func (w *watcher) run(ctx context.Context) {
	conn := w.c.conn(w.m)
	defer conn.Close()
	w.next = 1
	for ctx.Err() == nil && !w.m.isRemoved() {
		// etcd 3.7.5 has been seen to omit an event's previous value in a cluster without any Keelson
		// member, so only Keelson is asked for previous values.
		s := consistency.WatchSession{Member: w.m.number, Start: w.next, Prev: w.prev && !w.m.runsEtcd()}
		err := watch(ctx, conn, &s, func(a consistency.WatchResponse) bool {
			if n := len(a.Events); n > 0 {
				w.next = a.Events[n-1].Pair.Mod + 1
			} else if a.Progress {
				w.next = max(w.next, a.Revision+1)
			}
			w.reached.Store(w.next - 1)
			// Occasionally end the watch so that it has to be resumed.
			return w.rng.IntN(60) != 0
		}, w.c.now)
		if err != nil {
			s.Error = err.Error()
		}
		w.mu.Lock()
		w.sessions = append(w.sessions, s)
		w.mu.Unlock()
		wait(ctx, pollInterval)
	}
}

// progressEvery is the time between two progress requests.
const progressEvery = 300 * time.Millisecond

// watch watches all keys starting at revision s.Start and records the responses in s. It returns when the
// "more" callback returns false or the stream ends.
func watch(
	ctx context.Context,
	conn *grpc.ClientConn,
	s *consistency.WatchSession,
	more func(consistency.WatchResponse) bool,
	now func() int64,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{
		Key:            []byte{0},
		RangeEnd:       []byte{0},
		StartRevision:  s.Start,
		PrevKv:         s.Prev,
		ProgressNotify: true,
	}
	if err := stream.Send(
		&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}},
	); err != nil {
		return err
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	for {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		switch {
		case r.Canceled:
			return fmt.Errorf("canceled: %s (compact revision %d)", r.CancelReason, r.CompactRevision)
		case r.Created:
			// Do not request progress any earlier, because until etcd has sent this response, it holds back
			// events but not progress notifications.
			asking.Go(func() { askProgress(ctx, stream) })
			continue
		}
		a := responseOf(r, now())
		s.Responses = append(s.Responses, a)
		if !more(a) {
			return nil
		}
	}
}

// askProgress sends progress requests. Once the watch has been created, it is the only sender on the stream.
func askProgress(ctx context.Context, stream pb.Watch_WatchClient) {
	for {
		wait(ctx, progressEvery)
		if ctx.Err() != nil {
			return
		}
		ask := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
		if stream.Send(ask) != nil {
			return // Recv returns the reason
		}
	}
}

func responseOf(r *pb.WatchResponse, at int64) consistency.WatchResponse {
	a := consistency.WatchResponse{At: at, Revision: r.Header.GetRevision(), Progress: len(r.Events) == 0}
	for _, e := range r.Events {
		kv := pairOf(e.Kv)
		x := consistency.Event{
			Key: string(e.Kv.Key), Delete: e.Type == mvccpb.Event_DELETE, Pair: *kv, Prev: pairOf(e.PrevKv),
		}
		a.Events = append(a.Events, x)
	}
	return a
}

// readHistory watches member m from one revision to another.
func (c *cluster) readHistory(ctx context.Context, m *member, from, to int64) (consistency.WatchSession, error) {
	conn := c.conn(m)
	defer conn.Close()
	s := consistency.WatchSession{Member: m.number, Start: from, Prev: true}
	err := watch(ctx, conn, &s, func(a consistency.WatchResponse) bool {
		if n := len(a.Events); n > 0 {
			return a.Events[n-1].Pair.Mod < to
		}
		return a.Revision < to
	}, c.now)
	return s, err
}
