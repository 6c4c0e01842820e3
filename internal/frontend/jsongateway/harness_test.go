package jsongateway

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/emptypb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/server/caller"
)

// fakeMember implements the gRPC methods that the tests call.
type fakeMember struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer
	pb.UnimplementedLeaseServer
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
	if string(r.Key) == "trailer" {
		grpc.SetTrailer(ctx, metadata.Pairs("note", "n"))
	}
	return &pb.RangeResponse{Count: int64(len(r.Key))}, nil
}

// LeaseKeepAlive renews each lease, and fails for a negative ID.
func (*fakeMember) LeaseKeepAlive(s pb.Lease_LeaseKeepAliveServer) error {
	for {
		r, err := s.Recv()
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case r.ID < 0:
			return status.Error(codes.Unavailable, "no <leader>")
		}
		if err := s.Send(&pb.LeaseKeepAliveResponse{ID: r.ID, TTL: 5}); err != nil {
			return err
		}
	}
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

// dialFake serves a fake member over gRPC.
func dialFake(t testing.TB) (*fakeMember, *grpc.ClientConn) {
	t.Helper()
	f := &fakeMember{metadata: make(chan metadata.MD, 1), ended: make(chan error, 16)}
	s := grpc.NewServer(grpc.MaxRecvMsgSize(testMessageBytes))
	pb.RegisterKVServer(s, f)
	pb.RegisterWatchServer(s, f)
	pb.RegisterLeaseServer(s, f)
	keelsonv1.RegisterOperationsServer(s, f)
	l := bufconn.Listen(1 << 16)
	go s.Serve(l)
	conn, err := grpc.NewClient("passthrough:///member", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		conn.Close()
		s.Stop()
	})
	return f, conn
}

func newGateway(t testing.TB, s Services, messageBytes int) *Gateway {
	t.Helper()
	g, err := New(Config{
		Services:        s,
		Status:          func(err error) error { return status.Convert(err).Err() },
		Identify:        func(c caller.Client) (string, bool) { return c.Metadata("authorization") },
		MaxMessageBytes: messageBytes,
		Clock:           clock.Real{},
		Logger:          zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// newTestGateway serves a gateway over HTTP.
func newTestGateway(t testing.TB) (f *fakeMember, g *Gateway, url string) {
	t.Helper()
	f, conn := dialFake(t)
	g = newGateway(t, remoteServices{conn}, testMessageBytes)
	web := httptest.NewServer(g)
	t.Cleanup(func() {
		web.CloseClientConnections()
		g.Close()
		web.Close()
	})
	return f, g, web.URL
}

// remoteServices implements Services with a gRPC client. An Empty message keeps any encoding as unknown fields.
type remoteServices struct{ conn *grpc.ClientConn }

func raw(encoded []byte) *emptypb.Empty {
	m := new(emptypb.Empty)
	m.ProtoReflect().SetUnknown(encoded)
	return m
}

func outgoing(ctx context.Context) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	return metadata.NewOutgoingContext(ctx, md)
}

func (s remoteServices) Invoke(ctx context.Context, method string, req []byte) (caller.Response, metadata.MD, error) {
	var resp emptypb.Empty
	var trailer metadata.MD
	err := s.conn.Invoke(outgoing(ctx), method, raw(req), &resp, grpc.Trailer(&trailer))
	trailer.Delete("content-type")
	return caller.Response{Bytes: resp.ProtoReflect().GetUnknown()}, trailer, err
}

func (s remoteServices) Stream(ctx context.Context, method string, req []byte, send func(caller.Response) error) error {
	stream, err := s.Open(ctx, method, nil)
	if err == nil {
		err = stream.Send(req)
		stream.CloseSend(nil)
	}
	for err == nil {
		var r caller.Response
		if r, err = stream.Recv(); err == nil {
			err = send(r)
		}
	}
	return err
}

func (s remoteServices) Open(ctx context.Context, method string, _ func()) (caller.Stream, error) {
	stream, err := s.conn.NewStream(outgoing(ctx), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	return remoteStream{stream}, err
}

type remoteStream struct{ stream grpc.ClientStream }

// Send ignores io.EOF, which only means that the server has responded already. Recv returns the status.
func (s remoteStream) Send(request []byte) error {
	err := s.stream.SendMsg(raw(request))
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (s remoteStream) CloseSend(error) { s.stream.CloseSend() }
func (remoteStream) Ready() bool       { return false }
func (remoteStream) Close()            {}

func (s remoteStream) Recv() (caller.Response, error) {
	var m emptypb.Empty
	err := s.stream.RecvMsg(&m)
	return caller.Response{Bytes: m.ProtoReflect().GetUnknown()}, err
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
