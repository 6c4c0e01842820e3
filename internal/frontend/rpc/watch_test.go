package rpc

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/watch"
)

func TestWatch(t *testing.T) {
	m := serveWatch(t, &fakeMember{}, newHubStore(t, watch.Config{}))
	stream := m.open(t, t.Context())
	ask(t, stream,
		createWatch(&pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("b")}), &pb.WatchRequest{},
		createWatch(&pb.WatchCreateRequest{Key: []byte("a"), WatchId: 9}),
		createWatch(&pb.WatchCreateRequest{Key: []byte("a"), WatchId: 9}),
		&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
	header := func(rev int64) *pb.ResponseHeader {
		return &pb.ResponseHeader{ClusterId: 1, MemberId: 2, Revision: rev, RaftTerm: 4}
	}
	for _, want := range []*pb.WatchResponse{
		{Header: header(1), Created: true},
		{Header: header(1), Created: true, WatchId: 9},
		{Header: header(1), Created: true, Canceled: true, WatchId: -1,
			CancelReason: "mvcc: duplicate watch ID provided on the WatchStream"},
		{Header: header(1), WatchId: -1},
	} {
		if got := recv(t, stream); !proto.Equal(got, want) {
			t.Errorf("got %v\nwant %v", got, want)
		}
	}
	m.put(3, "a", []byte("v"))
	seen := map[int64]int{}
	for range 2 {
		got := recv(t, stream)
		seen[got.WatchId] += len(got.Events)
		if !proto.Equal(got.Header, header(4)) || string(got.Events[2].Kv.Value) != "v" {
			t.Errorf("watch response = %v, want revision 4 and a third event with value v", got)
		}
	}
	if seen[0] != 3 || seen[9] != 3 {
		t.Errorf("events by watcher = %v, want 3 each for watchers 0 and 9", seen)
	}
	m.put(1, "a", bytes.Repeat([]byte("v"), 3*keepMessageBytes)) // shared, not copied
	for range 2 {
		if got := recv(t, stream); got.Header.Revision != 5 || len(got.Events[0].Kv.Value) != 3*keepMessageBytes {
			t.Errorf("got a response with header %v, want revision 5 and a value of %d bytes",
				got.Header, 3*keepMessageBytes)
		}
	}
	ask(t, stream, cancelWatch(9), cancelWatch(77))
	if got := recv(t, stream); !got.Canceled || got.WatchId != 9 {
		t.Errorf("response to a cancel request = %v, want watcher 9 canceled", got)
	}
	m.mu.Lock()
	m.compacted = 4
	m.mu.Unlock()
	ask(t, stream, createWatch(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 2, WatchId: 3}))
	if got := recv(t, stream); !got.Created || got.WatchId != 3 {
		t.Errorf("response to a create request = %v, want watcher 3 created", got)
	}
	if got := recv(t, stream); !got.Canceled || got.WatchId != 3 || got.CompactRevision != 4 {
		t.Errorf("watch from a compacted revision: got %v, want it canceled at revision 4", got)
	}
	if err := stream.CloseSend(); err != nil { // the watchers stay
		t.Fatal(err)
	}
	m.put(1, "a", nil)
	if got := recv(t, stream); got.WatchId != 0 || len(got.Events) != 1 {
		t.Errorf("response after half-close = %v, want 1 event for watcher 0", got)
	}
	for what, want := range map[string]int{"/etcdserverpb.Watch/Watch received": 8, "/etcdserverpb.Watch/Watch sent": 12,
		"client bidi_stream 3.7": 0, "client bidi_stream unknown": 1, "control sent": 6} {
		if got := m.counters.get(what); got != want {
			t.Errorf("counter %q = %d, want %d", what, got, want)
		}
	}
}

// TestWatchRejected checks that a rejection is a response in the stream. Requests stay in order while the server
// waits for a login to be applied.
func TestWatchRejected(t *testing.T) {
	m := serveWatch(t, &fakeMember{}, newHubStore(t, watch.Config{}))
	stream := m.open(t, t.Context())
	ask(t, stream,
		createWatch(&pb.WatchCreateRequest{Key: []byte("secret")}),
		createWatch(&pb.WatchCreateRequest{Key: []byte("secret"), StartRevision: -1}),
		createWatch(&pb.WatchCreateRequest{Key: []byte("later secret")}),
		createWatch(&pb.WatchCreateRequest{Key: []byte("later"), WatchId: 5}),
		createWatch(&pb.WatchCreateRequest{Key: []byte("a"), WatchId: 6}),
		cancelWatch(5))
	want := func(text string) {
		t.Helper()
		r := recv(t, stream)
		if got := fmt.Sprintf("%d created=%v canceled=%v %s", r.WatchId, r.Created, r.Canceled, r.CancelReason); got != text {
			t.Errorf("got %s, want %s", got, text)
		}
	}
	want("-1 created=true canceled=true you may not")
	want("-1 created=true canceled=true " + errs.ErrCompacted.Text)
	close(m.known)
	want("-1 created=true canceled=true you may not")
	want("5 created=true canceled=false ")
	want("6 created=true canceled=false ")
	want("5 created=false canceled=true ")
}

// TestWatchEnds checks the status that the client and the metrics see for each way in which a stream can
// end, and that the hub keeps nothing of the stream afterwards.
func TestWatchEnds(t *testing.T) {
	const method = "/etcdserverpb.Watch/Watch "
	wantsLeader := func(ctx context.Context) context.Context {
		return metadata.AppendToOutgoingContext(ctx, "hasleader", "true")
	}
	created := func(t *testing.T, stream pb.Watch_WatchClient) {
		ask(t, stream, createWatch(&pb.WatchCreateRequest{Key: []byte("a")}))
		recv(t, stream)
	}
	for _, c := range []struct {
		name string
		fake *fakeMember
		ctx  func(context.Context) context.Context
		end  func(t *testing.T, m *watchMember, stream pb.Watch_WatchClient, cancel func())
		code codes.Code
		text string
		free bool // the stream is rejected before it is counted
	}{
		{name: "client cancels", code: codes.Canceled, text: "context canceled",
			end: func(t *testing.T, _ *watchMember, s pb.Watch_WatchClient, cancel func()) { created(t, s); cancel() }},
		{name: "leader is lost", ctx: wantsLeader, code: codes.Unavailable, text: errs.ErrNoLeader.Text,
			end: func(t *testing.T, m *watchMember, s pb.Watch_WatchClient, _ func()) {
				created(t, s)
				m.fake.mu.Lock()
				lost := m.fake.lost
				m.fake.mu.Unlock()
				lost()
			}},
		{name: "hub is closed", code: codes.Unavailable, text: errs.ErrStopped.Text,
			end: func(t *testing.T, m *watchMember, s pb.Watch_WatchClient, _ func()) { created(t, s); m.hub.Close() }},
		{name: "malformed request", code: codes.Internal, text: "grpc: failed to unmarshal the received message: proto:",
			end: func(t *testing.T, m *watchMember, s pb.Watch_WatchClient, _ func()) {
				bad := &pb.WatchRequest{}
				bad.ProtoReflect().SetUnknown([]byte{0x0a, 0x7f})
				ask(t, s, bad)
			}},
		{name: "no leader at the start", fake: &fakeMember{leadless: true}, ctx: wantsLeader, code: codes.Unavailable,
			text: errs.ErrNoLeader.Text, free: true},
		{name: "learner", fake: &fakeMember{learner: true}, code: codes.FailedPrecondition,
			text: errs.ErrNotSupportedForLearner.Text, free: true},
		{name: "not capable", fake: &fakeMember{incap: true}, code: codes.FailedPrecondition, text: errs.ErrNotCapable.Text,
			free: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.fake == nil {
				c.fake = &fakeMember{}
			}
			m := serveWatch(t, c.fake, newHubStore(t, watch.Config{}))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if c.ctx != nil {
				ctx = c.ctx(ctx)
			}
			stream := m.open(t, ctx)
			if c.end != nil {
				c.end(t, m, stream, cancel)
			}
			_, err := stream.Recv()
			if st := status.Convert(err); st.Code() != c.code || !strings.HasPrefix(st.Message(), c.text) {
				t.Errorf("ended with %v, wanted %v %s", err, c.code, c.text)
			}
			if c.free {
				return
			}
			if got := <-m.counters.finished; got != method+c.code.String() {
				t.Errorf("the stream was counted as %q, want %q", got, method+c.code.String())
			}
			if st := m.hub.Stats(); st.Streams != 0 || st.Watchers != 0 {
				t.Errorf("hub stats = %+v, want no streams and no watchers", st)
			}
		})
	}
}

// TestWatchBacklog checks that requests of a client that does not read are kept, and served in order.
func TestWatchBacklog(t *testing.T) {
	m := serveWatch(t, &fakeMember{}, newHubStore(t, watch.Config{MaxControlResponses: 3}))
	stream := m.open(t, t.Context())
	const many = 5000
	sent := make(chan error, 1)
	go func() {
		for range many {
			if err := stream.Send(createWatch(&pb.WatchCreateRequest{Key: []byte("a")})); err != nil {
				sent <- err
				return
			}
		}
		sent <- nil
	}()
	for id := range int64(many) {
		if got := recv(t, stream); !got.Created || got.WatchId != id {
			t.Fatalf("response %d: got %v, want a created watcher with that ID", id, got)
		}
	}
	if err := <-sent; err != nil {
		t.Fatal(err)
	}
}

// TestWatchSlowReader leaves one stream unread. Another stream on the same connection gets all
// events at once, and the first gets them when it is read again.
func TestWatchSlowReader(t *testing.T) {
	m := serveWatch(t, &fakeMember{}, newHubStore(t, watch.Config{WatcherBytes: 64 << 10}))
	slow, quick := m.open(t, t.Context()), m.open(t, t.Context())
	for _, s := range []pb.Watch_WatchClient{slow, quick} {
		ask(t, s, createWatch(&pb.WatchCreateRequest{Key: []byte("a")}))
		recv(t, s)
	}
	const writes = 400
	receive := func(s pb.Watch_WatchClient, from, to int64) {
		t.Helper()
		for next := from; next <= to; {
			for _, ev := range recv(t, s).Events {
				if ev.Kv.ModRevision != next {
					t.Fatalf("event revision = %d, want %d", ev.Kv.ModRevision, next)
				}
				next++
			}
		}
	}
	for i := range int64(writes) {
		m.put(1, "a", make([]byte, 8<<10))
		receive(quick, i+2, i+2)
	}
	receive(slow, 2, writes+1)
}

// TestWatchIsTheHubs checks that random requests get the same events over the connection as from the hub
// itself.
func TestWatchIsTheHubs(t *testing.T) {
	store := newHubStore(t, watch.Config{MaxFragmentBytes: 3000})
	rng := rand.New(rand.NewPCG(1, 2))
	store.put(20, "k", []byte("old"))
	a, b := serveWatch(t, &fakeMember{}, store).open(t, t.Context()), store.hub.NewStream(nil)
	defer b.Close()
	const watchers = 40
	for i := range int64(watchers) {
		req := &pb.WatchCreateRequest{Key: []byte("k"), RangeEnd: []byte(string("k\x00"[:rng.IntN(3)])),
			StartRevision: rng.Int64N(25), PrevKv: rng.IntN(2) == 0, Fragment: rng.IntN(2) == 0, WatchId: i + 1}
		ask(t, a, createWatch(req))
		b.Create(watch.CreateRequest{KeyRange: base.KeyRange{Key: req.Key, End: req.RangeEnd}, StartRev: req.StartRevision,
			PrevKV: req.PrevKv, Fragment: req.Fragment, WatchID: req.WatchId})
	}
	fragments := 0
	fromClient := func() *pb.WatchResponse {
		resp := recv(t, a)
		if resp.Fragment {
			fragments++
		}
		return resp
	}
	fromHub := func() *pb.WatchResponse {
		r, err := b.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		resp := &pb.WatchResponse{WatchId: r.WatchID, Created: r.Created, Canceled: r.Canceled}
		for _, encoded := range r.Events {
			ev := new(mvccpb.Event)
			if err := proto.Unmarshal(encoded, ev); err != nil {
				t.Fatal(err)
			}
			resp.Events = append(resp.Events, ev)
		}
		return resp
	}
	// Both streams create all their watchers before the next write, because some watchers start at the current
	// revision.
	got, want := map[int64]string{}, map[int64]string{}
	live := collectEvents(fromClient, got, func(r *pb.WatchResponse) bool { return r.Created }, watchers)
	if n := collectEvents(fromHub, want, func(r *pb.WatchResponse) bool { return r.Created }, watchers); n != live {
		t.Fatalf("%d watchers were rejected, want %d as by the hub", watchers-live, watchers-n)
	}
	for range 50 {
		store.put(1+rng.IntN(5), "k", make([]byte, rng.IntN(2000)))
	}
	end := store.Acquire().Revision()
	last := func(r *pb.WatchResponse) bool {
		return len(r.Events) > 0 && r.Events[len(r.Events)-1].Kv.ModRevision == end
	}
	collectEvents(fromClient, got, last, live)
	collectEvents(fromHub, want, last, live)
	for id := range want {
		if got[id] != want[id] {
			t.Errorf("watcher %d receives\n%s\nthe hub has\n%s", id, got[id], want[id])
		}
	}
	if len(got) != len(want) || fragments == 0 {
		t.Errorf("%d watchers with events, %d in the hub; %d fragments", len(got), len(want), fragments)
	}
}

// collectEvents records the events of each watcher until n responses of the given kind have arrived. It
// returns how many of those responses were not rejections.
func collectEvents(
	next func() *pb.WatchResponse,
	into map[int64]string,
	kind func(*pb.WatchResponse) bool,
	n int,
) (well int) {
	for n > 0 {
		resp := next()
		for _, ev := range resp.Events {
			into[resp.WatchId] += fmt.Sprintf("%d:%d:%d ", ev.Kv.ModRevision, len(ev.Kv.Value), len(ev.PrevKv.GetValue()))
		}
		if kind(resp) {
			n--
			if !resp.Canceled {
				well++
			}
		}
	}
	return well
}

// TestCreateRequest checks that all fields of the request are passed to the hub.
func TestCreateRequest(t *testing.T) {
	got := createRequest(
		&wire.WatchCreateRequest{
			Key:            []byte("a"),
			RangeEnd:       []byte("b"),
			StartRevision:  5,
			ProgressNotify: true,
			PrevKV:         true,
			WatchID:        9,
			Fragment:       true,
			Filters:        []int32{wire.FilterNoDelete, 7, wire.FilterNoDelete},
		},
	)
	want := watch.CreateRequest{
		KeyRange:       base.KeyRange{Key: []byte("a"), End: []byte("b")},
		StartRev:       5,
		ProgressNotify: true,
		PrevKV:         true,
		WatchID:        9,
		Fragment:       true,
		NoDelete:       true,
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
}

func TestWatchEndMapping(t *testing.T) {
	ended := func(cause error) context.Context {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		return ctx
	}
	malformed := status.Error(codes.Internal, "grpc: failed to unmarshal")
	cases := []struct {
		name string
		ctx  context.Context
		err  error
		want error
	}{
		{"client cancelled", ended(context.Canceled), io.ErrUnexpectedEOF, errs.ErrWatchCanceled},
		{"stream canceled", t.Context(), status.Error(codes.Canceled, "context canceled"), errs.ErrWatchCanceled},
		{"deadline", ended(context.DeadlineExceeded), context.Canceled, context.DeadlineExceeded},
		{"leader lost", ended(errs.ErrNoLeader), context.Canceled, errs.ErrNoLeader},
		{"malformed request", ended(malformed), context.Canceled, malformed},
		{"stopped", t.Context(), watch.ErrClosed, errs.ErrStopped},
		{"refused", t.Context(), errs.ErrCorrupt, errs.ErrCorrupt},
	}
	for _, c := range cases {
		if got := watchEndError(c.ctx, c.err); got.Error() != c.want.Error() {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

// TestPumpEnds checks that the pump runs only while there are streams.
func TestPumpEnds(t *testing.T) {
	m := serveWatch(t, &fakeMember{}, newHubStore(t, watch.Config{}))
	for range 3 {
		ctx, cancel := context.WithCancel(t.Context())
		for range 3 {
			s := m.open(t, ctx)
			ask(t, s, createWatch(&pb.WatchCreateRequest{Key: []byte("a")}))
			recv(t, s)
		}
		cancel()
		for range 3 {
			<-m.counters.finished
		}
		for _, p := range m.pumps {
			p.mu.Lock()
			if p.list != nil || p.streams != 0 {
				t.Errorf("the pump still has %d streams and list %v, want none", p.streams, p.list)
			}
			p.mu.Unlock()
		}
	}
}
