package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// rawWatch opens a stream with one watcher and returns it with its first response. Unlike clientv3,
// it does not hide errors by reconnecting.
func rawWatch(
	ctx context.Context, t *testing.T, conn *grpc.ClientConn, r *pb.WatchCreateRequest,
) (pb.Watch_WatchClient, *pb.WatchResponse) {
	t.Helper()
	s := must(pb.NewWatchClient(conn).Watch(ctx))(t)
	err := s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}})
	if err != nil {
		t.Fatal(err)
	}
	return s, must(s.Recv())(t)
}

// eventsThrough describes the events that a watcher receives, up to the given revision.
func eventsThrough(t *testing.T, s pb.Watch_WatchClient, revision int64) (events []string) {
	t.Helper()
	for last := int64(0); last < revision; {
		r := must(s.Recv())(t)
		if r.Canceled {
			t.Fatalf("waiting for revision %d: got %v, want events", revision, r)
		}
		for _, e := range r.Events {
			last = e.Kv.ModRevision
			event := fmt.Sprintf("%v %s@%d=%s was %s", e.Type, e.Kv.Key, last, e.Kv.Value, e.PrevKv.GetValue())
			events = append(events, event)
		}
	}
	return events
}

// TestGRPCProxyRandomWatchers creates watchers with random options between random writes, while other clients
// disconnect or ask for compacted revisions. Each proxied watcher must see the same events as a direct
// watcher.
func TestGRPCProxyRandomWatchers(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t, "--unsafe-no-fsync")
	proxy := clientOf(t, startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr)).ActiveConnection()
	c, ctx, random := m.client(), testContext(t), seeded(t)
	const compacted = 10
	var revision int64
	for revision < compacted+1 {
		revision = must(c.Put(ctx, "old", "v"))(t).Header.Revision
	}
	must(c.Compact(ctx, compacted))(t)

	type pair struct {
		request         *pb.WatchCreateRequest
		proxied, direct pb.Watch_WatchClient
	}
	var pairs []pair
	for i := range 150 {
		key := fmt.Sprint("k", random.IntN(3))
		writes := []clientv3.Op{clientv3.OpPut(key, fmt.Sprint(i)), clientv3.OpDelete(key), clientv3.OpPut("other", "")}
		txn := c.Txn(ctx).Then(writes[random.IntN(len(writes))], clientv3.OpPut("k9", fmt.Sprint(i)))
		revision = must(txn.Commit())(t).Header.Revision

		r := &pb.WatchCreateRequest{Key: []byte("k0"), PrevKv: random.IntN(2) == 0, Fragment: random.IntN(2) == 0}
		if random.IntN(4) > 0 {
			r.RangeEnd = []byte("l")
		}
		if random.IntN(4) == 0 {
			r.Filters = []pb.WatchCreateRequest_FilterType{pb.WatchCreateRequest_FilterType(random.IntN(2))}
		}
		if random.IntN(2) == 0 { // in the past or the near future
			r.StartRevision = compacted + 1 + random.Int64N(revision-compacted+3)
		}
		var racing sync.WaitGroup // these writes race with the creation of the watcher
		racing.Go(func() {
			for range 3 {
				if _, err := c.Put(ctx, "k0", "racing"); err != nil {
					t.Errorf("concurrent put: %v", err)
				}
			}
		})
		switch random.IntN(4) {
		case 0:
			r.StartRevision = 2
			s, _ := rawWatch(ctx, t, proxy, r)
			if got := must(s.Recv())(t); !got.Canceled || got.CompactRevision != compacted {
				t.Fatalf("watch at a compacted revision: got %v, want a cancellation at %d", got, compacted)
			}
		case 1:
			brief, leave := context.WithCancel(ctx)
			rawWatch(brief, t, proxy, r)
			leave()
		default:
			proxied, created := rawWatch(ctx, t, proxy, r)
			if r.StartRevision == 0 {
				r.StartRevision = created.Header.Revision + 1
			}
			direct, _ := rawWatch(ctx, t, c.ActiveConnection(), r)
			pairs = append(pairs, pair{r, proxied, direct})
		}
		racing.Wait()
	}
	// Every watcher sees at least one of the last two revisions.
	for range 5 {
		revision = must(c.Put(ctx, "k0", "last"))(t).Header.Revision
	}
	must(c.Delete(ctx, "k0"))(t)
	for _, p := range pairs {
		last := revision + 1
		if slices.Contains(p.request.Filters, pb.WatchCreateRequest_NODELETE) {
			last = revision
		}
		got, want := eventsThrough(t, p.proxied, last), eventsThrough(t, p.direct, last)
		if !slices.Equal(got, want) {
			t.Fatalf("events of %v through the proxy:\ngot  %q\nwant %q", p.request, got, want)
		}
	}
}

// A response larger than --max-recv-bytes breaks the proxy's gRPC stream to the member. Only the client that
// requested that response may be affected. Responses are split for clients that ask for fragments.
func TestGRPCProxyLargeWatchResponses(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	addr := startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr, "--max-recv-bytes=4000000")
	proxy, c, ctx := clientOf(t, addr).ActiveConnection(), m.client(), testContext(t)
	for _, key := range []string{"a0", "a1", "b0", "b1", "b2"} {
		must(c.Put(ctx, key, strings.Repeat("x", 1<<20)))(t)
	}
	plain, _ := rawWatch(ctx, t, proxy, &pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("c")})
	tooLarge, _ := rawWatch(ctx, t, proxy, &pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("c"), PrevKv: true})
	split, _ := rawWatch(ctx, t, proxy,
		&pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("b"), PrevKv: true, Fragment: true})
	revision := must(c.Delete(ctx, "a", clientv3.WithRange("c")))(t).Header.Revision

	_, err := tooLarge.Recv()
	if status.Code(err) != codes.ResourceExhausted {
		t.Errorf("the watcher of 5 MiB got %v, want ResourceExhausted", err)
	}
	if got := eventsThrough(t, plain, revision); len(got) != 5 {
		t.Errorf("the watcher without previous values got %q, want 5 deletions", got)
	}
	for _, more := range []bool{true, false} {
		r := must(split.Recv())(t)
		if len(r.Events) != 1 || r.Fragment != more {
			t.Fatalf("got %d events with fragment=%v, want 1 with fragment=%v", len(r.Events), r.Fragment, more)
		}
	}
}

// If a client does not read, its history stays in the cluster, and the client receives all of it later.
func TestGRPCProxyUnreadHistory(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t, "--unsafe-no-fsync")
	addr := startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr, "--namespace=ns/")
	c, ctx := m.client(), testContext(t)
	const values, size = 48, 512 << 10
	for range values {
		must(c.Put(ctx, "ns/k", strings.Repeat("x", size)))(t)
	}
	// A fixed window keeps the client's gRPC library from reading on its behalf.
	conn := must(grpc.NewClient(addr,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10)))(t)
	defer conn.Close()
	unread, _ := rawWatch(ctx, t, conn, &pb.WatchCreateRequest{Key: []byte("k"), StartRevision: 1})

	revision := must(c.Put(ctx, "ns/other", "v"))(t).Header.Revision
	other, leave := context.WithCancel(ctx)
	s, _ := rawWatch(other, t, clientOf(t, addr).ActiveConnection(),
		&pb.WatchCreateRequest{Key: []byte("other"), StartRevision: revision})
	eventsThrough(t, s, revision)
	leave()
	eventually(t, "the proxy has closed both clients' watches in the cluster", func() bool {
		return m.metrics()["etcd_debugging_mvcc_watcher_total"].sum == 0
	})
	sent := m.metrics()["etcd_network_client_grpc_sent_bytes_total"].sum
	if sent > values*size/2 {
		t.Errorf("the member sent %.0f bytes, want less than half of the %d bytes of history", sent, values*size)
	}
	expectRevisions(t, unread, 2, revision-1, 1)
}

// expectRevisions checks that a watcher receives each revision from first to last exactly once and in
// order, with the given number of events, and that only fragments split a revision.
func expectRevisions(t *testing.T, s pb.Watch_WatchClient, first, last, events int64) {
	t.Helper()
	for seen := int64(0); seen < (last-first+1)*events; {
		r := must(s.Recv())(t)
		for _, e := range r.Events {
			want := first + seen/events
			if e.Kv.ModRevision != want {
				t.Fatalf("event %d has revision %d, want %d", seen, e.Kv.ModRevision, want)
			}
			seen++
		}
		if r.Canceled || r.Fragment != (seen%events != 0) {
			t.Fatalf("after %d events: got canceled=%v and fragment=%v, want the next revision or its next fragment",
				seen, r.Canceled, r.Fragment)
		}
	}
}

// Watchers neither miss nor repeat events when the member is killed, whether they are on a feed or
// replaying history, and whether or not they have had an event before.
func TestGRPCProxyWatchesSurviveKill(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	proxy := clientOf(t, startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr)).ActiveConnection()
	ctx, value := testContext(t), strings.Repeat("x", 300<<10)
	var revision int64
	write := func(times int) {
		c := m.client()
		for range times { // with previous values, a revision needs two fragments
			puts := []clientv3.Op{clientv3.OpPut("k0", value), clientv3.OpPut("k1", value), clientv3.OpPut("k2", value)}
			revision = must(c.Txn(ctx).Then(puts...).Commit())(t).Header.Revision
		}
	}
	firstRevisions := map[pb.Watch_WatchClient]int64{}
	watch := func(end string, start int64, fragment bool) {
		s, _ := rawWatch(ctx, t, proxy, &pb.WatchCreateRequest{
			Key: []byte("k"), RangeEnd: []byte(end), StartRevision: start, PrevKv: fragment, Fragment: fragment,
		})
		firstRevisions[s] = cmp.Or(start, revision+1)
	}
	write(4)
	for round := range 2 {
		end := fmt.Sprint("l", round) // a new range gets a new feed
		for _, fragment := range []bool{false, true} {
			watch(end, 0, fragment)
			watch(end, 2, fragment)
		}
		m.kill()
		m.start()
		write(2)
	}
	for s, first := range firstRevisions {
		expectRevisions(t, s, first, revision, 3)
	}
}

func TestGRPCProxyWatchPermissions(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t, "--bcrypt-cost=4")
	enableAuth(t, m.client())
	addr := startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr)
	proxy := clientOf(t, addr).ActiveConnection()
	ctx, root, direct := testContext(t), m.withPassword("root", "r"), m.conn()
	login := func(name, password string) context.Context {
		token := must(m.client().Authenticate(ctx, name, password))(t).Token
		return metadata.AppendToOutgoingContext(ctx, "token", token)
	}
	asAnn, asRoot := login("ann", "a"), login("root", "r")
	invalid := metadata.AppendToOutgoingContext(ctx, "token", "abcdefghijklmnop.3")

	// A rejection must come from a member, even if there is an existing feed to join.
	secret := &pb.WatchCreateRequest{Key: []byte("secret")}
	rawWatch(asRoot, t, proxy, secret)
	for name, ctx := range map[string]context.Context{"no token": ctx, "ann": asAnn, "an invalid token": invalid} {
		for _, r := range []*pb.WatchCreateRequest{secret, {Key: []byte("z"), RangeEnd: []byte("y")}} {
			_, got := rawWatch(ctx, t, proxy, r)
			_, want := rawWatch(ctx, t, direct, r)
			if !got.Canceled || got.CancelReason != want.CancelReason {
				t.Errorf("watching %v with %s: got %v, want %v", r, name, got, want)
			}
		}
	}
	_, err := pb.NewKVClient(proxy).Range(invalid, &pb.RangeRequest{Key: []byte("k")})
	if !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
		t.Errorf("a read with an invalid token: got %v, want %v", err, rpctypes.ErrGRPCInvalidAuthToken)
	}

	// Ann opens a feed that root joins. Then she is deleted and all tokens expire with a restart.
	rawWatch(asAnn, t, proxy, &pb.WatchCreateRequest{Key: []byte("ann/1")})
	rootThroughProxy := must(clientv3.New(clientv3.Config{
		Endpoints: []string{addr}, Username: "root", Password: "r", Logger: zap.NewNop(),
	}))(t)
	defer rootThroughProxy.Close()
	events := rootThroughProxy.Watch(ctx, "ann/1", clientv3.WithCreatedNotify())
	<-events
	must(root.UserDelete(ctx, "ann"))(t)
	m.restart()
	must(m.withPassword("root", "r").Put(ctx, "ann/1", "v"))(t)
	if r := <-events; len(r.Events) != 1 {
		t.Errorf("root's watcher after the restart: got %v and error %v, want one event", r.Events, r.Err())
	}
}
