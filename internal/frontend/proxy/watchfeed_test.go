package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
)

// fakeCluster stands in for the cluster behind a watchService. The test sends the events. Its
// helpers return when all goroutines are idle.
type fakeCluster struct {
	clientv3.Watcher
	clientv3.KV
	t       *testing.T
	service *watchService
	budget  *memory.Budget

	mu       sync.Mutex
	revision int64
	expired  string // a token that the cluster rejects
	rejected int    // number of watches that were opened with the expired token
	watches  []*clusterWatch
}

// clusterWatch is a watch that the proxy has opened.
type clusterWatch struct {
	ctx   context.Context
	start int64
	out   chan clientv3.WatchResponse
}

// clientMemoryBytes is the budget of the proxy in front of a fakeCluster.
const clientMemoryBytes = 16 << 20

// withCluster runs a test against a cluster at revision 100.
func withCluster(t *testing.T, test func(*testing.T, *fakeCluster)) {
	m := newMetrics(clock.Real{})
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{t: t, revision: 100}
		history := newReplayPool(func() (clientv3.Watcher, io.Closer, error) { return c, nil, nil })
		c.service = &watchService{kv: c, feeds: newFeeds(t.Context(), c, history, m, zap.NewNop()), lg: zap.NewNop()}
		c.service.clock = clock.Real{}
		c.budget = memory.New(memory.Config{Total: clientMemoryBytes, Clock: clock.Real{}})
		test(t, c)
	})
}

// pass lets virtual time pass in a synctest bubble.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func (c *fakeCluster) Do(context.Context, clientv3.Op) (clientv3.OpResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return (&clientv3.GetResponse{Header: &pb.ResponseHeader{Revision: c.revision}}).OpResponse(), nil
}

func (c *fakeCluster) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	c.mu.Lock()
	defer c.mu.Unlock()
	w := &clusterWatch{ctx: ctx, start: clientv3.OpGet(key, opts...).Rev(), out: make(chan clientv3.WatchResponse, 1)}
	context.AfterFunc(ctx, func() { close(w.out) })
	md, _ := metadata.FromOutgoingContext(ctx)
	if slices.Contains(md.Get("token"), c.expired) {
		c.rejected++
		w.out <- clientv3.WatchResponse{Canceled: true, CancelReason: "invalid auth token"}
		return w.out
	}
	w.out <- clientv3.WatchResponse{Header: &pb.ResponseHeader{Revision: c.revision}, Created: true}
	c.watches = append(c.watches, w)
	return w.out
}

// change modifies the fake cluster's fields.
func (c *fakeCluster) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// open returns the open watches, after checking their start revisions.
func (c *fakeCluster) open(want ...int64) []*clusterWatch {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	var open []*clusterWatch
	var got []int64
	for _, w := range c.watches {
		if w.ctx.Err() == nil {
			open = append(open, w)
			got = append(got, w.start)
		}
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("start revisions of the watches in the cluster: got %v, want %v", got, want)
	}
	return open
}

// openAt returns the open watch with the given start revision.
func (c *fakeCluster) openAt(start int64) *clusterWatch {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.watches {
		if w.ctx.Err() == nil && w.start == start {
			return w
		}
	}
	c.t.Fatalf("no watch in the cluster starts at revision %d, want one", start)
	return nil
}

func (w *clusterWatch) respond(r clientv3.WatchResponse) {
	w.out <- r
	synctest.Wait()
}

// send sends events at the given revisions, or a progress notification if there are none.
func (w *clusterWatch) send(header int64, revisions ...int64) {
	r := clientv3.WatchResponse{Header: &pb.ResponseHeader{Revision: header}}
	for _, rev := range revisions {
		r.Events = append(r.Events, &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), ModRevision: rev}})
	}
	w.respond(r)
}

const largeValueBytes = 1 << 20

// sendLarge sends an event with a value of largeValueBytes.
func (w *clusterWatch) sendLarge(rev int64) {
	kv := &mvccpb.KeyValue{Key: []byte("k"), ModRevision: rev, Value: make([]byte, largeValueBytes)}
	w.respond(clientv3.WatchResponse{Header: &pb.ResponseHeader{Revision: rev}, Events: []*mvccpb.Event{{Kv: kv}}})
}

// watchClient is a client's stream. It reads only when the test does.
type watchClient struct {
	grpc.ServerStream
	t         *testing.T
	ctx       context.Context
	account   *memory.Account
	leave     context.CancelFunc
	requests  chan *pb.WatchRequest
	responses chan *pb.WatchResponse
	ended     chan error
}

func (w *watchClient) Context() context.Context { return w.ctx }

func (w *watchClient) Recv() (*pb.WatchRequest, error) {
	select {
	case r := <-w.requests:
		return r, nil
	case <-w.ctx.Done():
		return nil, w.ctx.Err()
	}
}

func (w *watchClient) Send(r *pb.WatchResponse) error {
	select {
	case w.responses <- r:
		return nil
	case <-w.ctx.Done():
		return w.ctx.Err()
	}
}

func (w *watchClient) SendMsg(m any) error {
	encoded, r := m.(*bytesMessage), new(pb.WatchResponse)
	if err := decode(slices.Concat(encoded.head, encoded.b), r); err != nil {
		return err
	}
	return w.Send(r)
}

// watch opens a stream with one watcher and reads its "created" response. The md arguments are metadata
// key-value pairs.
func (c *fakeCluster) watch(r *pb.WatchCreateRequest, md ...string) *watchClient {
	c.t.Helper()
	ctx, cancel := context.WithCancel(metadata.NewIncomingContext(c.t.Context(), metadata.Pairs(md...)))
	account := c.budget.Open("host", 0, nil)
	w := &watchClient{
		t: c.t, ctx: memory.NewContext(ctx, account), account: account, leave: cancel,
		requests: make(chan *pb.WatchRequest), responses: make(chan *pb.WatchResponse), ended: make(chan error, 1),
	}
	go func() { w.ended <- c.service.Watch(w) }()
	w.requests <- &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
	w.expect("created")
	return w
}

func from(revision int64) *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: []byte("k"), StartRevision: revision}
}

// read describes everything that the client has received since the last call.
func (w *watchClient) read() (got []string) {
	for {
		synctest.Wait()
		select {
		case err := <-w.ended:
			return append(got, status.Code(err).String())
		case r := <-w.responses:
			switch {
			case r.Canceled:
				got = append(got, fmt.Sprint("canceled@", r.CompactRevision))
			case r.Created:
				got = append(got, "created")
			case len(r.Events) == 0:
				got = append(got, fmt.Sprint("progress@", r.Header.Revision))
			}
			for _, e := range r.Events {
				got = append(got, fmt.Sprint(e.Kv.ModRevision))
			}
		default:
			return got
		}
	}
}

func (w *watchClient) expect(want string) {
	w.t.Helper()
	if got := strings.Join(w.read(), " "); got != want {
		w.t.Errorf("the client received %q, want %q", got, want)
	}
}

func TestWatchersShareAFeed(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		first, second, future := c.watch(from(0)), c.watch(from(101)), c.watch(from(103))
		feed := c.open(0)[0]
		feed.send(102, 101, 102)
		first.expect("101 102")
		first.leave()
		feed.send(103, 103)
		second.expect("101 102 103")
		future.expect("103")
		second.leave()
		future.leave()
		synctest.Wait()
		c.open()
	})
}

func TestWatcherJoinsAfterCatchingUp(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		live, old := c.watch(from(0)), c.watch(from(3))
		feeds := c.open(0, 3)
		feeds[0].send(101, 101)
		feeds[1].send(101, 3, 4) // more events follow, despite the header
		c.open(0, 3)
		feeds[1].send(102, 101, 102)
		c.open(0)
		feeds[0].send(103, 102, 103)
		live.expect("101 102 103")
		old.expect("3 4 101 102 103")
	})
}

// A replay never becomes a feed, because it is read only as fast as its own client reads.
func TestReplayHandsOverToANewFeed(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		old := c.watch(from(3))
		c.change(func() { c.revision = 102 })
		c.open(3)[0].send(102, 3, 101)
		watches := c.open(3, 0)
		live := c.watch(from(0))
		watches[1].send(103, 103)
		watches[0].send(103, 102, 103)
		c.open(0)[0].send(104, 104)
		old.expect("3 101 102 103 104")
		live.expect("103 104")
	})
}

// A feed does not queue an event that the client has no memory for. A replay fetches it, and waits for memory.
func TestHugeEventIsLeftToAReplay(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		client := c.watch(from(0))
		c.change(func() { c.revision = 101 })
		event := &mvccpb.Event{Kv: &mvccpb.KeyValue{ModRevision: 101, Value: make([]byte, clientMemoryBytes)}}
		c.open(0)[0].respond(clientv3.WatchResponse{Events: []*mvccpb.Event{event}})
		client.expect("")
		c.open(101)
	})
}

// An event is charged once, and in the end to the client that does not read it.
func TestEventIsChargedToTheClientThatPinsIt(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		var clients []*watchClient
		for range 50 { // together they could not pay for a copy each
			clients = append(clients, c.watch(from(0)))
		}
		held := func() int64 { return c.budget.Stats().ByPurpose[memory.Watches] }
		c.open(0)[0].sendLarge(101)
		if got := held() / largeValueBytes; got != 1 {
			t.Errorf("the event is charged %d times, want once", got)
		}
		for _, client := range clients[1:] {
			client.expect("101")
		}
		if got := clients[0].account.Held(); got < largeValueBytes {
			t.Errorf("the client that does not read is charged %d bytes, want at least %d", got, largeValueBytes)
		}
		for _, client := range clients {
			client.leave()
		}
		synctest.Wait()
		if got := held(); got != 0 {
			t.Errorf("after all clients have left, %d bytes are charged, want 0", got)
		}
	})
}

func TestWatcherWaitsForMemory(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		client := c.watch(from(0))
		create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: from(0)}}
		client.account.Add(memory.Responses, clientMemoryBytes)
		client.requests <- create
		pass(memory.WatcherPatience + memoryInterval)
		client.expect("canceled@0")
		client.requests <- create
		client.expect("")
		client.account.Add(memory.Responses, -clientMemoryBytes)
		pass(memoryInterval)
		client.expect("created")
	})
}

// A watcher in the past or the future neither delays nor cancels the others, whoever came first.
func TestStartRevisionsAreIsolated(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		future, before := c.watch(from(1000)), c.watch(from(2))
		live, alsoLive := c.watch(from(0)), c.watch(from(0))
		after := c.watch(from(3))
		feeds := c.open(0, 2, 3)
		feeds[0].send(101, 101)
		feeds[1].respond(clientv3.WatchResponse{Canceled: true, CompactRevision: 50})
		feeds[2].respond(clientv3.WatchResponse{Canceled: true, CompactRevision: 50})
		feeds[0].send(102, 102)
		before.expect("canceled@50")
		after.expect("canceled@50")
		live.expect("101 102")
		alsoLive.expect("101 102")
		future.expect("")
	})
}

func TestCompactionCancelsOnlyWatchersThatLostEvents(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		early := c.watch(from(0))
		c.change(func() { c.revision = 200 })
		late := c.watch(from(0))
		c.open(0)[0].respond(clientv3.WatchResponse{Canceled: true, CompactRevision: 150})
		c.openAt(101).respond(clientv3.WatchResponse{Canceled: true, CompactRevision: 150})
		c.open(0)[0].send(201, 201)
		early.expect("canceled@150")
		late.expect("201")
	})
}

func TestExpiredTokenEndsOnlyItsOwnStream(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		ann, bob := c.watch(from(0), "token", "ann"), c.watch(from(0), "token", "bob")
		c.change(func() { c.expired = "ann" })
		c.open(0)[0].respond(clientv3.WatchResponse{Canceled: true, CancelReason: "invalid auth token"})
		c.open(0)[0].send(101, 101)
		bob.expect("101")
		// Ann is either told to reconnect, or has joined Bob's new feed.
		if got := ann.read(); len(got) != 1 || got[0] != "Unavailable" && got[0] != "101" {
			t.Errorf("the client with the expired token received %q, want Unavailable or event 101", got)
		}
	})
}

func TestReplayOutlivesItsToken(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		ann := c.watch(from(3), "token", "ann")
		c.change(func() { c.expired = "ann" })
		for revision := int64(101); revision <= 103; revision++ {
			c.open(3)[0].send(revision, revision)
		}
		ann.expect("101 102 103")
		if c.rejected != 1 {
			t.Errorf("the proxy tried the expired token %d times, want 1", c.rejected)
		}
	})
}

func TestFailedWatchIsRetriedOnce(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		w := c.watch(from(0))
		c.change(func() { c.revision = 101 })
		c.open(0)[0].respond(clientv3.WatchResponse{Canceled: true})
		w.expect("")
		c.open(101)[0].respond(clientv3.WatchResponse{Canceled: true})
		w.expect("Unavailable")
		c.open()
	})
}

func TestLostLeaderEndsOnlyStreamsThatRequireOne(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		strict := c.watch(from(0), rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
		relaxed := c.watch(from(0))
		feeds := c.open(0, 0)
		feeds[0].respond(clientv3.WatchResponse{Canceled: true, CancelReason: rpctypes.ErrNoLeader.Error()})
		feeds[1].send(101, 101)
		relaxed.expect("101")
		err := <-strict.ended
		if !errors.Is(err, rpctypes.ErrGRPCNoLeader) {
			t.Errorf("the stream that requires a leader ended with %v, want %v", err, rpctypes.ErrGRPCNoLeader)
		}
	})
}

func TestProgressNeverPrecedesEvents(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		notified := func(revision int64) *watchClient {
			r := from(revision)
			r.ProgressNotify = true
			return c.watch(r)
		}
		live, silent, old, future := notified(0), c.watch(from(0)), notified(5), notified(500)
		feeds := c.open(0, 5)
		feeds[0].send(110)
		feeds[1].send(110, 5)
		feeds[1].send(110)
		c.open(0)
		live.expect("progress@110")
		old.expect("5 progress@110")
		silent.expect("")
		future.expect("")
	})
}

// A client that stops reading holds up nobody, and loses nothing.
func TestSlowClientPausesAndCatchesUp(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		slow, fast := c.watch(from(0)), c.watch(from(0))
		feed := c.open(0)[0]
		const last = 100 + clientMemoryBytes/largeValueBytes
		for rev := int64(101); rev <= last && !t.Failed(); rev++ {
			feed.sendLarge(rev)
			fast.expect(fmt.Sprint(rev))
		}
		c.change(func() { c.revision = last })
		c.open(0)
		missed := int64(101 + len(slow.read()))
		if missed == 101 || missed > last {
			t.Fatalf("the slow client received the events before %d, want some but not all up to %d", missed, last)
		}
		c.open(0, missed)[1].send(last, missed, last)
		c.open(0)
		feed.send(last+1, last+1)
		slow.expect(fmt.Sprint(missed, last, last+1))
	})
}

func TestStreamError(t *testing.T) {
	for _, row := range []struct {
		err  error
		want codes.Code
	}{
		{nil, codes.Unavailable},
		{rpctypes.ErrInvalidAuthToken, codes.Unavailable},
		{status.Error(codes.ResourceExhausted, "received message larger than max"), codes.ResourceExhausted},
	} {
		if got := status.Code(streamError(row.err)); got != row.want {
			t.Errorf("streamError(%v) has code %v, want %v", row.err, got, row.want)
		}
	}
}

func TestToStatus(t *testing.T) {
	if got := toStatus(
		rpctypes.ErrCompacted,
	).Error(); got != "rpc error: code = OutOfRange desc = etcdserver: mvcc: required revision has been compacted" {
		t.Errorf("toStatus(ErrCompacted) = %q, want OutOfRange with etcd's message", got)
	}
	if got := toStatus(context.Canceled).Error(); got != "rpc error: code = Canceled desc = context canceled" {
		t.Errorf("toStatus(context.Canceled) = %q, want Canceled with the same message", got)
	}
}

// TestSharedEventsFillTheQueueOnce checks that a client with many watchers of one range is not taken for
// a slow reader, which would send its watchers to a history that may be compacted.
func TestSharedEventsFillTheQueueOnce(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		const watchers, writes = 200, 300
		client := c.watch(from(0))
		for range watchers - 1 {
			client.requests <- &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: from(0)}}
			<-client.responses
		}
		feed := c.open(0)[0]
		feed.sendLarge(101)
		for rev := int64(102); rev <= 100+writes; rev++ {
			feed.send(rev, rev)
		}
		perWatcher := map[int64]int{}
		for range watchers * writes {
			perWatcher[(<-client.responses).WatchId]++
		}
		for id := range int64(watchers) {
			if perWatcher[id] != writes {
				t.Fatalf("watcher %d received %d responses, want %d", id, perWatcher[id], writes)
			}
		}
		c.open(0)
	})
}

// TestPausedWatcherResumesAtItsFirstMissedEvent checks that a watcher of a quiet key does not ask for
// history that it has no use for, because that history may be compacted.
func TestPausedWatcherResumesAtItsFirstMissedEvent(t *testing.T) {
	withCluster(t, func(t *testing.T, c *fakeCluster) {
		client := c.watch(from(0))
		feed := c.open(0)[0]
		feed.sendLarge(101)
		client.account.Add(memory.Responses, clientMemoryBytes)
		feed.send(400) // a progress notification
		c.open(0)
		feed.send(500, 500)
		c.change(func() { c.revision = 500 })
		client.account.Add(memory.Responses, -clientMemoryBytes)
		client.read()
		c.open(500)
	})
}
