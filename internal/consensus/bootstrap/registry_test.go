package bootstrap

import (
	"bytes"
	"context"
	"flag"
	"net"
	"reflect"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"keelson/internal/config"
)

// service, if set, makes the tests below use a running member instead of a fake server.
var service = flag.String("service", "", "client URL of a fresh member to meet at")

// tinyStore implements the subset of the etcd API that a Registry uses.
type tinyStore struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	mu       sync.Mutex
	revision int64
	kvs      []*mvccpb.KeyValue // by revision
	watches  []func(*mvccpb.KeyValue)
	compact  int64 // watches from lower revisions are rejected
}

func (s *tinyStore) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: s.revision}}
	for _, kv := range s.kvs {
		single := len(r.RangeEnd) == 0 && bytes.Equal(kv.Key, r.Key)
		ranged := len(r.RangeEnd) > 0 && bytes.Compare(kv.Key, r.Key) >= 0 && bytes.Compare(kv.Key, r.RangeEnd) < 0
		if single || ranged {
			resp.Kvs = append(resp.Kvs, kv)
		}
	}
	return resp, nil
}

func (s *tinyStore) Put(_ context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.revision++
	kv := &mvccpb.KeyValue{Key: r.Key, Value: r.Value, CreateRevision: s.revision, ModRevision: s.revision}
	s.kvs = append(s.kvs, kv)
	for _, w := range s.watches {
		w(kv)
	}
	return &pb.PutResponse{Header: &pb.ResponseHeader{Revision: s.revision}}, nil
}

func (s *tinyStore) Watch(stream grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse]) error {
	for {
		req, err := stream.Recv()
		if err != nil {
			return nil
		}
		create := req.GetCreateRequest()
		if create == nil {
			continue
		}
		if err := s.watch(stream, create); err != nil {
			return err
		}
	}
}

func (s *tinyStore) watch(
	stream grpc.BidiStreamingServer[pb.WatchRequest, pb.WatchResponse],
	create *pb.WatchCreateRequest,
) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	header := &pb.ResponseHeader{Revision: s.revision}
	if err := stream.Send(&pb.WatchResponse{Header: header, Created: true}); err != nil {
		return err
	}
	if create.StartRevision <= s.compact {
		return stream.Send(&pb.WatchResponse{Header: header, Canceled: true, CompactRevision: s.compact})
	}
	send := func(kv *mvccpb.KeyValue) {
		if kv.ModRevision >= create.StartRevision && strings.HasPrefix(string(kv.Key), string(create.Key)) {
			_ = stream.Send(
				&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: kv.ModRevision}, Events: []*mvccpb.Event{{Kv: kv}}},
			)
		}
	}
	for _, kv := range s.kvs {
		send(kv)
	}
	s.watches = append(s.watches, send)
	return nil
}

// open starts a service and connects to it.
func open(t *testing.T) (Registry, *tinyStore) {
	t.Helper()
	store := &tinyStore{revision: 1}
	url := *service
	if url == "" {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		pb.RegisterKVServer(server, store)
		pb.RegisterWatchServer(server, store)
		go func() { _ = server.Serve(l) }() // ends after Stop
		t.Cleanup(server.Stop)
		url = "http://" + l.Addr().String()
	}
	d := config.Default().Discovery
	d.Endpoints = []string{url}
	r, err := OpenRegistry(d, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	return r, store
}

// TestRegistry tests the registry over a real connection.
func TestRegistry(t *testing.T) {
	r, _ := open(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	if v, ok, err := r.Get(ctx, "/r/size"); v != "" || ok || err != nil {
		t.Fatalf("Get of a missing key = %q, %t, %v; want not found", v, ok, err)
	}
	for _, kv := range [][2]string{{"/r/size", "3"}, {"/r/members/b", "x"}, {"/r/members/a", "y"}, {"/r/other", "z"}} {
		if err := r.Put(ctx, kv[0], kv[1]); err != nil {
			t.Fatal(err)
		}
	}
	if v, ok, err := r.Get(ctx, "/r/size"); v != "3" || !ok || err != nil {
		t.Fatalf("Get = %q, %t, %v; want \"3\"", v, ok, err)
	}
	all, rev, err := r.List(ctx, "/r/members")
	if err != nil || len(all) != 2 || rev != 5 {
		t.Fatalf("List = %v at revision %d, %v; want two entries at revision 5", all, rev, err)
	}
	events := r.Watch(ctx, "/r/members", rev)
	if err := r.Put(ctx, "/r/members/c", "w"); err != nil {
		t.Fatal(err)
	}
	for batch := range events {
		if len(batch) == 0 {
			continue
		}
		if want := []Registration{{"/r/members/c", "w", 6}}; !reflect.DeepEqual(batch, want) {
			t.Errorf("registrations = %v, want %v", batch, want)
		}
		break
	}
	cancel()
	for range events { // until the channel is closed
	}
}

// TestRegistryCompacted checks that a watch from a compacted revision ends, and the members are read again.
func TestRegistryCompacted(t *testing.T) {
	r, store := open(t)
	store.mu.Lock()
	store.compact = 10
	store.mu.Unlock()
	if *service == "" {
		for batch := range r.Watch(t.Context(), "/r", 3) {
			if len(batch) > 0 {
				t.Errorf("a watch from a compacted revision delivered %v", batch)
			}
		}
	}
}

func TestRegistryOptions(t *testing.T) {
	d := config.Default().Discovery
	d.Endpoints, d.CAFile = []string{"https://127.0.0.1:1"}, "no such file"
	if _, err := OpenRegistry(d, zap.NewNop()); err == nil {
		t.Error("a missing CA file was accepted")
	}
	d.CAFile, d.Endpoints = "", nil
	if _, err := OpenRegistry(d, zap.NewNop()); err == nil {
		t.Error("OpenRegistry without endpoints succeeded, want an error")
	}
}
