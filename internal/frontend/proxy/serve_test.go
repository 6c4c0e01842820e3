package proxy

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/memory"
	"keelson/internal/testing/fakeclock"
)

// bulkMember responds with values of any size.
type bulkMember struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	writes atomic.Int64
	budget *memory.Budget // the proxy's
}

func valueOf(size int64) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{ModRevision: 1, Value: make([]byte, size)}
}

// Range takes the limit for the size of the value.
func (m *bulkMember) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 9}, Kvs: []*mvccpb.KeyValue{valueOf(r.Limit)}}, nil
}

// Put takes the lease for the size of the previous value.
func (m *bulkMember) Put(_ context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	m.writes.Add(1)
	return &pb.PutResponse{PrevKv: valueOf(r.Lease)}, nil
}

// Txn counts the operations as writes, and reports what the proxy's budget holds meanwhile as the revision.
func (m *bulkMember) Txn(_ context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	m.writes.Add(int64(len(r.Success)))
	return &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: m.budget.Stats().ByPurpose[memory.Responses]}}, nil
}

// beyondBudget is a size that exceeds the budget of proxyTo.
const beyondBudget = 33 << 20

// Watch has a history of one event, which is larger than the budget.
func (m *bulkMember) Watch(s pb.Watch_WatchServer) error {
	header := &pb.ResponseHeader{Revision: 9}
	_, err := s.Recv()
	if err == nil {
		err = s.Send(&pb.WatchResponse{Header: header, Created: true})
	}
	if err == nil {
		err = s.Send(&pb.WatchResponse{Header: header, Events: []*mvccpb.Event{{Kv: valueOf(beyondBudget)}}})
	}
	<-s.Context().Done()
	return err
}

// proxyToBulk starts a proxy whose budget never loses patience, so that no stream is reset.
func proxyToBulk(t *testing.T) (*bulkMember, *memory.Budget, dialer) {
	m, member := new(bulkMember), grpc.NewServer()
	pb.RegisterKVServer(member, m)
	pb.RegisterWatchServer(member, m)
	p, proxy := proxyTo(t, member, fakeclock.New(time.Unix(1, 0)))
	m.budget = p.memory
	return m, p.memory, proxy
}

// awaitStats lets clients, proxy and member run until none can go on, and then checks that the budget satisfies a
// condition. It must be called in a synctest bubble.
func awaitStats(t *testing.T, b *memory.Budget, what string, holds func(memory.Stats) bool) {
	t.Helper()
	pass(time.Second)
	if s := b.Stats(); !holds(s) {
		t.Fatalf("the budget is at %+v, want a state in which %s", s, what)
	}
}

func awaitReleased(t *testing.T, b *memory.Budget) {
	t.Helper()
	awaitStats(t, b, "no response is charged", func(s memory.Stats) bool { return s.ByPurpose[memory.Responses] == 0 })
}

// Responses that a client does not read stay out of the proxy, delay no other client, and all arrive once the client
// reads. No write is sent twice.
func TestUnreadResponsesWait(t *testing.T) {
	const calls, size = 16, 4 << 20
	for method, messages := range map[string][2]proto.Message{
		pb.KV_Range_FullMethodName: {&pb.RangeRequest{Key: []byte("k"), Limit: size}, &pb.RangeResponse{}},
		pb.KV_Put_FullMethodName:   {&pb.PutRequest{Key: []byte("k"), PrevKv: true, Lease: size}, &pb.PutResponse{}},
	} {
		test := func(t *testing.T) {
			m, budget, proxy := proxyToBulk(t)
			conn := dial(t, proxy)
			var unread []grpc.ClientStream
			for range calls {
				s, err := conn.NewStream(t.Context(), &grpc.StreamDesc{}, method)
				if err == nil {
					err = s.SendMsg(messages[0])
				}
				if err != nil {
					t.Fatal(err)
				}
				unread = append(unread, s)
			}
			fit := int(budget.Total() / size)
			awaitStats(t, budget, "the calls beyond the budget wait", func(s memory.Stats) bool {
				return s.Waiting >= calls-fit && s.ByPurpose[memory.Responses] > budget.Total()/2
			})

			other := pb.NewKVClient(dial(t, proxy))
			_, err := other.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), Limit: 1 << 20})
			if err != nil {
				t.Errorf("another client's read: got %v, want no error", err)
			}

			var readers sync.WaitGroup
			for _, s := range unread {
				readers.Go(func() {
					response := proto.Clone(messages[1])
					err := s.RecvMsg(response)
					if got := proto.Size(response); err != nil || got < size {
						t.Errorf("a late read: got %d bytes and error %v, want %d bytes", got, err, size)
					}
				})
			}
			readers.Wait()
			if got := m.writes.Load(); method == pb.KV_Put_FullMethodName && got != calls {
				t.Errorf("the member got %d writes, want %d", got, calls)
			}
			awaitReleased(t, budget)
		}
		t.Run(fmt.Sprintf("%T", messages[0]), func(t *testing.T) { synctest.Test(t, test) })
	}
}

// Large requests that are still arriving must not hold the memory that running calls need in order to finish.
func TestLargeWritesAllFinish(t *testing.T) {
	const calls = 64
	m, _, proxy := proxyToBulk(t)
	kv := pb.NewKVClient(dial(t, proxy))
	request := &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1<<20), PrevKv: true, Lease: 1 << 20}
	var writers sync.WaitGroup
	for range calls {
		writers.Go(func() {
			if _, err := kv.Put(t.Context(), request); err != nil {
				t.Errorf("a large write: got %v, want no error", err)
			}
		})
	}
	writers.Wait()
	if got := m.writes.Load(); got != calls {
		t.Errorf("the member got %d writes, want %d", got, calls)
	}
}

func TestResponseLargerThanTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, budget, proxy := proxyToBulk(t)
		kv := pb.NewKVClient(dial(t, proxy))
		r, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), Limit: beyondBudget})
		if got := proto.Size(r); err != nil || got < beyondBudget {
			t.Errorf("got %d bytes and error %v, want %d bytes", got, err, beyondBudget)
		}
		awaitReleased(t, budget)
	})
}

// History is received for one client at a time if that is all that fits, however long the first one takes to read it.
func TestUnreadHistoryWaits(t *testing.T) {
	_, budget, proxy := proxyToBulk(t)
	// This test has to poll. A watch of clientv3 waits on a global channel, so a synctest bubble would never be idle.
	poll := func(what string, holds func(memory.Stats) bool) {
		t.Helper()
		tick, timeout := time.Tick(time.Millisecond), time.After(time.Minute)
		for !holds(budget.Stats()) {
			select {
			case <-tick:
			case <-timeout:
				t.Fatalf("the budget is at %+v, want a state in which %s", budget.Stats(), what)
			}
		}
	}
	watch := func() pb.Watch_WatchClient {
		s, err := pb.NewWatchClient(dial(t, proxy)).Watch(t.Context())
		if err == nil {
			err = s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: from(1)}})
		}
		if err == nil {
			_, err = s.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	first := watch()
	poll("the history is charged", func(s memory.Stats) bool {
		return s.ByPurpose[memory.Responses] > beyondBudget
	})
	second := watch()
	poll("the second history waits", func(s memory.Stats) bool { return s.Waiting == 1 })
	for i, s := range []pb.Watch_WatchClient{first, second} {
		r, err := s.Recv()
		if len(r.GetEvents()) != 1 {
			t.Fatalf("watcher %d: got %d events and error %v, want 1 event; the budget is at %+v",
				i, len(r.GetEvents()), err, budget.Stats())
		}
	}
	poll("no response is charged", func(s memory.Stats) bool { return s.ByPurpose[memory.Responses] == 0 })
}

// A call that waits for memory releases everything when its client gives up.
func TestWaitingCallEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, budget, proxy := proxyToBulk(t)
		hog := budget.Open("other", 0, nil).Reserve(memory.Requests)
		if err := hog.Grow(t.Context(), beyondBudget); err != nil { // takes the overdraft
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		failed := make(chan error)
		kv := pb.NewKVClient(dial(t, proxy))
		go func() {
			_, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k"), PrevKv: true, Lease: beyondBudget})
			failed <- err
		}()
		awaitStats(t, budget, "the call waits", func(s memory.Stats) bool { return s.Waiting == 1 })
		cancel()
		if err := <-failed; status.Code(err) != codes.Canceled {
			t.Errorf("the canceled call: got %v, want Canceled", err)
		}
		awaitReleased(t, budget)
	})
}

func TestDecodedBytesCountsEmptyMessages(t *testing.T) {
	const ops = 1000
	inner := &pb.TxnRequest{Failure: slices.Repeat([]*pb.RequestOp{{}}, ops)}
	outer := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: inner}}}}
	b, err := proto.Marshal(outer)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := decodedBytes(b, new(pb.TxnRequest)), ops*structBytes; got < want {
		t.Errorf("%d empty operations are estimated at %d bytes, want at least %d", ops, got, want)
	}
}

func TestTransactionBeyondBudgetIsNotDecoded(t *testing.T) {
	const ops = 50_000
	m, budget, proxy := proxyToBulk(t)
	kv := pb.NewKVClient(dial(t, proxy))
	put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k")}}}
	resp, err := kv.Txn(t.Context(), &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{put}, ops)})
	if err != nil {
		t.Fatal(err)
	}
	if got := m.writes.Load(); got != ops {
		t.Errorf("the member got %d operations, want %d", got, ops)
	}
	if got, want := resp.Header.Revision, budget.Total()/8; got > want {
		t.Errorf("the transaction held %d bytes, want at most %d", got, want)
	}
}
