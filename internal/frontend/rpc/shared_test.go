package rpc

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

func TestObserveLargeLeader(t *testing.T) {
	r, _ := serveRecipes(t)
	ctx := t.Context()
	value := strings.Repeat("v", 64<<10)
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
	var leader []byte
	request := message("e")
	for _, err := range []error{stream.SendMsg(&request), stream.RecvMsg(&leader)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if string(fieldOf(t, fieldOf(t, leader, 2), 5)) != value {
		t.Errorf("got a response of %d bytes, want one with the leader's value", len(leader))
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
