package rpc

import (
	"bytes"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
)

func TestWatchAnnouncesSizes(t *testing.T) {
	m := serveWatch(t, &fakeMember{}, newHubStore(t, watch.Config{}))
	stream := m.open(t, metadata.AppendToOutgoingContext(t.Context(), caller.MetaAnnounceSizes, "true"))
	ask(t, stream, createWatch(&pb.WatchCreateRequest{Key: []byte("a")}))
	recv(t, stream)
	value := bytes.Repeat([]byte("v"), caller.AnnouncedFrom)
	m.put(1, "a", value)
	announced := caller.Announced(recv(t, stream).ProtoReflect().GetUnknown())
	if got := recv(t, stream); announced != proto.Size(got) || !bytes.Equal(got.Events[0].Kv.Value, value) {
		t.Errorf("%d bytes were announced and %d arrived, want equal sizes and the value that was put",
			announced, proto.Size(got))
	}
}

func TestObserveLargeLeader(t *testing.T) {
	r, _ := serveRecipes(t)
	ctx := metadata.AppendToOutgoingContext(t.Context(), caller.MetaAnnounceSizes, "true")
	value := strings.Repeat("v", caller.AnnouncedFrom)
	if _, err := r.invokeRaw(ctx, methodCampaign, message("e", 1, value)); err != nil {
		t.Fatal(err)
	}
	stream, err := r.conn.NewStream(
		ctx,
		&grpc.StreamDesc{ServerStreams: true},
		methodObserve,
		grpc.ForceCodecV2(rawCodec{}),
	)
	if err != nil {
		t.Fatal(err)
	}
	var announcement, leader []byte
	request := message("e")
	for _, err := range []error{stream.SendMsg(&request), stream.RecvMsg(&announcement), stream.RecvMsg(&leader)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if caller.Announced(announcement) != len(leader) || string(fieldOf(t, fieldOf(t, leader, 2), 5)) != value {
		t.Errorf("got announcement %x and then %d bytes, want the announced size and the leader's value",
			announcement, len(leader))
	}
}

func TestLongHealthWatch(t *testing.T) {
	request := &healthpb.HealthCheckRequest{Service: strings.Repeat("s", maxHealthRequestBytes)}
	stream, err := healthpb.NewHealthClient(serve(t, &fakeMember{}).conn).Watch(t.Context(), request)
	if err == nil {
		_, err = stream.Recv()
	}
	wantStatus(t, err, codes.InvalidArgument, "etcdserver: request is too large")
}
