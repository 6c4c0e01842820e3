package rpc

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
)

// openLocal opens a local stream and sends one request.
func openLocal(t *testing.T, ctx context.Context, l *Local, method string, request proto.Message) caller.Stream {
	t.Helper()
	s, err := l.Open(peer.NewContext(ctx, &peer.Peer{Addr: &net.TCPAddr{}}), method, func() {})
	if err != nil {
		t.Fatal(err)
	}
	raw, err := proto.Marshal(request)
	if err == nil {
		err = s.Send(raw)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func recvLocal(t *testing.T, s caller.Stream, into proto.Message) {
	t.Helper()
	r, err := s.Recv()
	var raw []byte
	if err == nil {
		raw, err = r.AppendTo(nil)
	}
	if err == nil {
		err = proto.Unmarshal(raw, into)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestLocalWatch checks that copied and shared events arrive in order, and that Close releases the unread ones.
func TestLocalWatch(t *testing.T) {
	m := serveWatch(t, &fakeMember{}, newHubStore(t, watch.Config{}))
	account := memory.New(memory.Config{Total: 1 << 30, Clock: clock.Real{}}).Open("client", 0, nil)
	s := openLocal(t, memory.NewContext(t.Context(), account), m.local, "/etcdserverpb.Watch/Watch",
		createWatch(&pb.WatchCreateRequest{Key: []byte("a")}))
	s.CloseSend(nil)
	var got pb.WatchResponse
	recvLocal(t, s, &got)
	if !got.Created {
		t.Fatalf("first response = %v, want the confirmation", &got)
	}
	for _, size := range []int{10, 1 << 20, 1 << 20, 10} {
		value := bytes.Repeat([]byte("v"), size)
		m.put(1, "a", value)
		recvLocal(t, s, &got)
		if len(got.Events) != 1 || !bytes.Equal(got.Events[0].Kv.Value, value) {
			t.Errorf("after a put of %d bytes: got %d events, want one with that value", size, len(got.Events))
		}
	}
	if account.Held() == 0 {
		t.Error("nothing is charged while a response is being written, want at least its size")
	}
	s.Close()
	if held := account.Held(); held != 0 {
		t.Errorf("%d bytes are charged after Close, want 0", held)
	}
}

func TestLocalKeepAlive(t *testing.T) {
	r := serve(t, &fakeMember{ttl: func(base.LeaseID) (int64, error) { return 60, nil }})
	s := openLocal(t, t.Context(), r.local, "/etcdserverpb.Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: 7})
	defer s.Close()
	s.CloseSend(nil)
	var got pb.LeaseKeepAliveResponse
	recvLocal(t, s, &got)
	if _, err := s.Recv(); got.ID != 7 || !errors.Is(err, io.EOF) {
		t.Errorf("got %v and then %v, want the renewal of lease 7 and then io.EOF", &got, err)
	}
}
