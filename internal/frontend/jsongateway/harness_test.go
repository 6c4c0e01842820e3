package jsongateway

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
)

// fakeMember implements the gRPC methods that the tests call.
type fakeMember struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	keelsonv1.UnimplementedOperationsServer
	metadata chan metadata.MD // receives the metadata of each Range call
	ended    chan error       // why each Watch ended
}

// Range records the call's metadata. It returns a permission error for the key "denied".
func (f *fakeMember) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	md, _ := metadata.FromIncomingContext(ctx)
	select {
	case f.metadata <- md:
	default:
	}
	if string(r.Key) == "denied" {
		return nil, status.Error(codes.Unauthenticated, "etcdserver: invalid auth token")
	}
	return &pb.RangeResponse{Count: int64(len(r.Key))}, nil
}

// EncryptionStatus serves callers with a token.
func (f *fakeMember) EncryptionStatus(
	ctx context.Context,
	_ *keelsonv1.EncryptionStatusRequest,
) (*keelsonv1.EncryptionStatusResponse, error) {
	if len(metadata.ValueFromIncomingContext(ctx, "authorization")) == 0 {
		return nil, status.Error(codes.InvalidArgument, "etcdserver: user name is empty")
	}
	return &keelsonv1.EncryptionStatusResponse{
		MemberId: 1 << 63,
		State:    keelsonv1.EncryptionStatusResponse_ROTATING,
		KeyId:    "k",
	}, nil
}

// Watch responds to each create request with as many bytes as its start revision specifies, until a
// watch is canceled or the client disconnects.
func (f *fakeMember) Watch(s pb.Watch_WatchServer) error {
	for {
		r, err := s.Recv()
		if err == io.EOF {
			<-s.Context().Done()
			err = s.Context().Err()
		}
		if err == nil {
			if r.GetCancelRequest() != nil {
				return nil
			}
			create := r.GetCreateRequest()
			err = s.Send(
				&pb.WatchResponse{
					Created:      true,
					WatchId:      create.GetWatchId(),
					CancelReason: strings.Repeat("r", int(create.GetStartRevision())),
				},
			)
		}
		if err != nil {
			f.ended <- err
			return err
		}
	}
}

const testMessageBytes = 4096

// newTestGateway serves a gateway over HTTP.
func newTestGateway(t testing.TB, options ...grpc.ServerOption) (f *fakeMember, g *Gateway, url string) {
	t.Helper()
	f = &fakeMember{metadata: make(chan metadata.MD, 1), ended: make(chan error, 16)}
	s := grpc.NewServer(append(options, grpc.MaxRecvMsgSize(testMessageBytes))...)
	pb.RegisterKVServer(s, f)
	pb.RegisterWatchServer(s, f)
	keelsonv1.RegisterOperationsServer(s, f)
	g, err := New(Config{Serve: s.Serve, MaxMessageBytes: testMessageBytes, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	web := httptest.NewServer(g)
	t.Cleanup(func() {
		s.Stop()
		if err := g.Close(); err != nil {
			t.Error(err)
		}
		web.Close()
	})
	return f, g, web.URL
}

// openSocket opens a WebSocket.
func openSocket(t *testing.T, url, path string, header http.Header) (*websocket.Conn, *http.Response) {
	t.Helper()
	c, resp, err := websocket.DefaultDialer.DialContext(t.Context(), "ws"+strings.TrimPrefix(url, "http")+path, header)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c, resp
}

// These are bits in a frame's first byte, and the opcode used by every frame of a message except the first.
const (
	final     = 0x80
	continued = 0
)

// frame returns a masked client frame with up to 64 KiB of payload.
func frame(first byte, payload string) []byte {
	mask := [4]byte{1, 2, 3, 4}
	out := []byte{first, 0x80 | 126, byte(len(payload) >> 8), byte(len(payload))}
	out = append(out, mask[:]...)
	for i := range len(payload) {
		out = append(out, payload[i]^mask[i&3])
	}
	return out
}

// write sends raw bytes, bypassing the WebSocket library.
func write(t *testing.T, c *websocket.Conn, b []byte) {
	t.Helper()
	if _, err := c.NetConn().Write(b); err != nil {
		t.Fatal(err)
	}
}
