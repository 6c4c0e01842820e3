package proxy

import (
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/testing/fakeclock"
)

func TestReplayPoolKeepsClientsApart(t *testing.T) {
	dialed := 0
	pool := newReplayPool(func() (clientv3.Watcher, io.Closer, error) {
		dialed++
		return &fakeCluster{}, nil, nil
	})
	acquire := func(address string, wantDialed int) (clientv3.Watcher, func()) {
		t.Helper()
		conn, release, err := pool.acquire(address)
		if err != nil || dialed != wantDialed {
			t.Fatalf("a replay for %s: got %d connections and error %v, want %d", address, dialed, err, wantDialed)
		}
		return conn, release
	}
	busy, release := acquire("busy", 1)
	acquire("busy", 1)
	release()
	for range 3 { // an idle connection is used again
		conn, release := acquire("brief", 2)
		if conn == busy {
			t.Error("a second client got the connection of the first, want its own")
		}
		release()
	}
	for i := range 2 * replayConnections {
		acquire(fmt.Sprint(i), min(2+i, replayConnections))
	}
}

// scriptedStream is a stream to a member whose responses are given by the test.
type scriptedStream struct {
	grpc.ClientStream
	next []byte
}

func (s *scriptedStream) SendMsg(any) error   { return nil }
func (s *scriptedStream) RecvMsg(m any) error { return decode(s.next, m) }

func historyOf(watchID, size int64) *pb.WatchResponse {
	events := []*mvccpb.Event{{Kv: valueOf(size)}}
	return &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 9}, WatchId: watchID, Events: events}
}

func cancelRequest(watchID int64) *pb.WatchRequest {
	cancel := &pb.WatchCancelRequest{WatchId: watchID}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: cancel}}
}

// A large response keeps its reservation, and holds up its stream, however long it takes to pass through clientv3.
func TestHistoryKeepsItsReservation(t *testing.T) {
	for name, settle := range map[string]func(*testing.T, *pacedStream, *pb.WatchResponse){
		"the response is sent": func(t *testing.T, s *pacedStream, r *pb.WatchResponse) {
			q := s.reader.queue
			q.add(queuedResponse{batch: newBatch(&clientv3.WatchResponse{Header: r.Header, Events: r.Events})})
			queued, _ := q.pop()
			if queued.prepaid == nil {
				t.Error("the queued response was charged anew, want it to have its reservation")
			}
			q.sent(queued)
		},
		"the watch is canceled": func(_ *testing.T, s *pacedStream, r *pb.WatchResponse) {
			_ = s.SendMsg(cancelRequest(r.WatchId))
		},
		"the stream ends": func(_ *testing.T, s *pacedStream, _ *pb.WatchResponse) { s.cancel() },
	} {
		test := func(t *testing.T) {
			account := memory.New(memory.Config{Total: clientMemoryBytes, Clock: clock.Real{}}).Open("host", 0, nil)
			reader := &watchStream{ctx: t.Context(), queue: newStreamQueue(account)}
			member := new(scriptedStream)
			open := func(
				context.Context, *grpc.StreamDesc, *grpc.ClientConn, string, ...grpc.CallOption,
			) (grpc.ClientStream, error) {
				return member, nil
			}
			u := &upstream{clock: clock.Real{}}
			opened, err := u.stream(reader.replayContext(t.Context()), nil, nil, "", open)
			if err != nil {
				t.Fatal(err)
			}
			s := opened.(*pacedStream)
			receive := func(r *pb.WatchResponse) *pb.WatchResponse {
				member.next, _ = proto.Marshal(r)
				s.sizes.add(uint32(len(member.next)))
				got := new(pb.WatchResponse)
				_ = s.RecvMsg(got) // fails only after the stream has ended
				return got
			}
			receive(&pb.WatchResponse{WatchId: 1, Created: true})
			receive(&pb.WatchResponse{WatchId: 2, Created: true})
			large := receive(historyOf(1, largeValueBytes))
			next := make(chan *pb.WatchResponse, 1)
			go func() { next <- receive(historyOf(1, 1)) }()
			_ = s.SendMsg(cancelRequest(2))
			pass(time.Hour)
			if got := account.Held(); got < largeValueBytes || len(next) != 0 {
				t.Errorf("while the response is under way: got %d bytes charged and %d further responses, "+
					"want at least %d and none", got, len(next), largeValueBytes)
			}
			settle(t, s, large)
			<-next
			synctest.Wait()
			if got := account.Held(); got >= largeValueBytes {
				t.Errorf("afterward: got %d bytes charged, want less than %d", got, largeValueBytes)
			}
		}
		t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
	}
}

// lateMember sends history only when a watch is canceled: a large response for that watch, a large response that the
// next watch has no use for, and then one that it needs.
type lateMember struct{ pb.UnimplementedWatchServer }

func (lateMember) Watch(s pb.Watch_WatchServer) error {
	for id := int64(0); ; id++ {
		r, err := s.Recv()
		if err != nil {
			return err
		}
		responses := []*pb.WatchResponse{{Header: &pb.ResponseHeader{Revision: 9}, WatchId: id, Created: true}}
		if cancel := r.GetCancelRequest(); cancel != nil {
			needed := historyOf(cancel.WatchId+1, 1)
			needed.Events[0].Kv.ModRevision = 2
			responses = []*pb.WatchResponse{
				historyOf(cancel.WatchId, largeValueBytes), historyOf(cancel.WatchId+1, largeValueBytes), needed,
			}
		}
		for _, response := range responses {
			if err := s.Send(response); err != nil {
				return err
			}
		}
	}
}

// Large responses that never reach the client's queue do not hold up the client's other replays.
func TestDroppedHistoryHoldsUpNothing(t *testing.T) {
	member := grpc.NewServer()
	pb.RegisterKVServer(member, new(bulkMember))
	pb.RegisterWatchServer(member, lateMember{})
	_, proxy := proxyTo(t, member, fakeclock.New(time.Unix(1, 0)))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s, err := pb.NewWatchClient(dial(t, proxy)).Watch(ctx)
	create := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: from(2)}}
	for _, r := range []*pb.WatchRequest{create, create, cancelRequest(0)} {
		if err == nil {
			err = s.Send(r)
		}
	}
	var r *pb.WatchResponse
	for err == nil && len(r.GetEvents()) == 0 {
		r, err = s.Recv()
	}
	if err != nil {
		t.Fatalf("waiting for an event: got %v, want no error", err)
	}
	if got := r.Events[0].Kv.ModRevision; r.WatchId != 1 || got != 2 {
		t.Errorf("the first event: got revision %d for watcher %d, want revision 2 for watcher 1", got, r.WatchId)
	}
}
