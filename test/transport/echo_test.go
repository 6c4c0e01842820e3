package transport

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// The two echo services return the payload of each request. In Keelson's engine, the second service uses
// inline handlers. Both services have these methods:
//
//	Unary   responds immediately
//	Later   the same; an inline handler responds from another goroutine, many calls at once
//	Stream  one response for each message
//	Tell    returns what the handler can read about the call
const (
	echoService       = "conformance.Echo"
	inlineEchoService = "conformance.InlineEcho"
)

func echoDesc(name string) *grpc.ServiceDesc {
	unary := func(method string, f func(context.Context, *testpb.Payload) (*testpb.Payload, error)) grpc.MethodDesc {
		return grpc.MethodDesc{
			MethodName: method,
			Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
				in := new(testpb.Payload)
				if err := decode(in); err != nil {
					return nil, err
				}
				return f(ctx, in)
			},
		}
	}
	back := func(_ context.Context, in *testpb.Payload) (*testpb.Payload, error) { return in, nil }
	return &grpc.ServiceDesc{
		ServiceName: name, HandlerType: (*any)(nil),
		Methods: []grpc.MethodDesc{unary("Unary", back), unary("Later", back), unary("Tell", tell)},
		Streams: []grpc.StreamDesc{{StreamName: "Stream", Handler: echoStream, ServerStreams: true, ClientStreams: true}},
	}
}

func echoStream(_ any, s grpc.ServerStream) error {
	for {
		in := new(testpb.Payload)
		switch err := s.RecvMsg(in); err {
		case nil:
		case io.EOF:
			return nil
		default:
			return err
		}
		if err := s.SendMsg(in); err != nil {
			return err
		}
	}
}

// tell returns what an ordinary handler can read about a call. If the request says so, it also sets
// headers and trailers in every possible way.
func tell(ctx context.Context, in *testpb.Payload) (*testpb.Payload, error) {
	md, _ := metadata.FromIncomingContext(ctx)
	p, _ := peer.FromContext(ctx)
	method, _ := grpc.Method(ctx)
	switch string(in.Body) {
	case "headers":
		grpc.SetHeader(ctx, metadata.Pairs("x-one", "1", "x-two", "a", "x-two", "b", "x-bytes-bin", "\x00\xff\x80"))
		grpc.SetHeader(ctx, metadata.Pairs("x-one", "again", "grpc-status", "7", "content-type", "text/plain"))
		grpc.SetTrailer(ctx, metadata.Pairs("x-late", "t", "x-late-bin", "\x01\x02", "grpc-message", "mine"))
	case "headers, then error":
		grpc.SetHeader(ctx, metadata.Pairs("x-one", "1"))
		grpc.SetTrailer(ctx, metadata.Pairs("x-late", "t"))
		return nil, status.Error(codes.FailedPrecondition, "no")
	case "headers sent, then error":
		grpc.SendHeader(ctx, metadata.Pairs("x-one", "1"))
		err := grpc.SendHeader(ctx, metadata.Pairs("x-two", "2"))
		grpc.SetTrailer(ctx, metadata.Pairs("x-late", "t"))
		return nil, status.Errorf(
			codes.FailedPrecondition,
			"twice: %v; set: %v",
			err,
			grpc.SetHeader(ctx, metadata.Pairs("x-three", "3")),
		)
	case "details":
		s, _ := status.New(codes.NotFound, "see details").WithDetails(&testpb.EchoStatus{Code: 5, Message: "detail"})
		return nil, s.Err()
	case "plain error":
		return nil, io.ErrUnexpectedEOF
	case "deadline":
		<-ctx.Done()
		return nil, ctx.Err()
	case "too large":
		return &testpb.Payload{Body: make([]byte, 20<<20)}, nil
	}
	return &testpb.Payload{Body: []byte(knows(ctx, method, p, md))}, nil
}

// knows describes what a handler can learn about a call. It omits the peer's address, which changes in each
// run.
func knows(ctx context.Context, method string, p *peer.Peer, md metadata.MD) string {
	security := "none"
	if p.AuthInfo != nil {
		security = p.AuthInfo.AuthType()
		if t, ok := p.AuthInfo.(credentials.TLSInfo); ok {
			security += fmt.Sprintf(" %v %q", t.SecurityLevel, t.State.NegotiatedProtocol)
		}
	}
	limit := "none"
	if d, ok := ctx.Deadline(); ok {
		limit = time.Until(d).Round(time.Hour).String()
	}
	text := fmt.Sprintf(
		"method=%s network=%s security=%s deadline=%s err=%v",
		method,
		p.Addr.Network(),
		security,
		limit,
		ctx.Err(),
	)
	for _, key := range slices.Sorted(maps.Keys(md)) {
		text += fmt.Sprintf(" %s=%q", key, md[key])
	}
	return text
}
