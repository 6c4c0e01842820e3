package grpcserver

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
)

// patience is the timeout of tests that wait for an event.
const patience = time.Minute

// bytesValue is the message type that the tests use.
type bytesValue = wrapperspb.BytesValue

func value(s string) *bytesValue { return wrapperspb.Bytes([]byte(s)) }

// echoServer has a registered method of each kind. The request says what the method does.
type echoServer struct{}

var echoDesc = grpc.ServiceDesc{
	ServiceName: "test.Echo",
	HandlerType: (*any)(nil),
	Methods:     []grpc.MethodDesc{{MethodName: "Unary", Handler: echoUnary}},
	Streams: []grpc.StreamDesc{
		{StreamName: "Server", Handler: echoServerStream, ServerStreams: true},
		{StreamName: "Client", Handler: echoClientStream, ClientStreams: true},
		{StreamName: "Bidi", Handler: echoBidi, ServerStreams: true, ClientStreams: true},
	},
}

func echoUnary(_ any, ctx context.Context, decode func(any) error, ic grpc.UnaryServerInterceptor) (any, error) {
	in := new(bytesValue)
	if err := decode(in); err != nil {
		return nil, err
	}
	run := func(ctx context.Context, req any) (any, error) { return echo(ctx, req.(*bytesValue)) }
	if ic == nil {
		return run(ctx, in)
	}
	return ic(ctx, in, &grpc.UnaryServerInfo{FullMethod: "/test.Echo/Unary"}, run)
}

// echo carries out the instructions in the request and then returns the request as its response.
func echo(ctx context.Context, in *bytesValue) (*bytesValue, error) {
	switch text := string(in.Value); {
	case text == "wait":
		<-ctx.Done()
		return nil, ctx.Err()
	case text == "metadata":
		md, _ := metadata.FromIncomingContext(ctx)
		_ = grpc.SetHeader(ctx, metadata.Pairs("head", strings.Join(md["in"], ","), "head-bin", "\x00\xff"))
		_ = grpc.SetTrailer(ctx, metadata.Pairs("tail-bin", strings.Join(md["in-bin"], ",")))
	case strings.HasPrefix(text, "fail "):
		return nil, status.Error(codes.NotFound, strings.TrimPrefix(text, "fail "))
	case text == "plain":
		return nil, errors.New("not a status")
	}
	return in, nil
}

func echoServerStream(_ any, ss grpc.ServerStream) error {
	in := new(bytesValue)
	if err := ss.RecvMsg(in); err != nil {
		return err
	}
	for range 3 {
		if err := ss.SendMsg(in); err != nil {
			return err
		}
	}
	return nil
}

func echoClientStream(_ any, ss grpc.ServerStream) error {
	var all []byte
	for {
		in := new(bytesValue)
		err := ss.RecvMsg(in)
		if err == io.EOF {
			return ss.SendMsg(wrapperspb.Bytes(all))
		}
		if err != nil {
			return err
		}
		all = append(all, in.Value...)
	}
}

func echoBidi(_ any, ss grpc.ServerStream) error {
	for {
		in := new(bytesValue)
		err := ss.RecvMsg(in)
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		out, err := echo(ss.Context(), in)
		if err != nil {
			return err
		}
		if err := ss.SendMsg(out); err != nil {
			return err
		}
	}
}

// inlineEcho adds the same methods as inline methods of the service test.Inline.
func inlineEcho(s *Server) {
	s.HandleUnary("/test.Inline/Unary", func(c *Call) { c.Reply(c.Message()) })
	s.HandleUnary("/test.Inline/Buffer", func(c *Call) {
		c.ReplyBuffer(mem.Copy(c.Message(), mem.DefaultBufferPool()))
	})
	s.HandleUnary("/test.Inline/Fail", func(c *Call) { c.Fail(status.Error(codes.NotFound, "nothing here")) })
	s.HandleUnary("/test.Inline/Later", func(c *Call) {
		msg := append([]byte(nil), c.Message()...)
		c.Go(func(context.Context) { c.Reply(msg) })
	})
	s.HandleUnary("/test.Inline/Wait", func(c *Call) {
		c.Go(func(ctx context.Context) {
			<-ctx.Done()
			c.Fail(ctx.Err())
		})
	})
	s.HandleStream("/test.Inline/Bidi", func(st *Stream) (StreamHandler, error) { return &echoStream{s: st}, nil })
}

// echoStream sends back each message.
type echoStream struct {
	s    *Stream
	done chan error
}

func (e *echoStream) Message(b []byte) { _ = e.s.Send(b) }
func (e *echoStream) HalfClosed()      { e.s.Finish(nil) }
func (e *echoStream) Done(err error) {
	if e.done != nil {
		e.done <- err
	}
}

// serverOf returns a Server with both the registered and the inline echo service.
func serverOf(t testing.TB, cfg Config) *Server {
	t.Helper()
	if cfg.Clock == nil {
		cfg.Clock = clock.Real{}
	}
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	if cfg.Memory == nil {
		cfg.Memory = memory.New(memory.Config{Total: 1 << 30, Clock: cfg.Clock})
	}
	s := New(cfg)
	s.RegisterService(&echoDesc, echoServer{})
	inlineEcho(s)
	return s
}

// listen serves s on an in-memory listener. At the end of the test, it checks that no charge is left.
func listen(t testing.TB, s *Server) *bufconn.Listener {
	t.Helper()
	l := bufconn.Listen(256 << 10)
	served := make(chan error, 1)
	seen := &connRecorder{Observer: s.cfg.Observer, srv: s, conns: map[*conn]bool{}}
	s.cfg.Observer = seen
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			t.Errorf("Serve = %v, want nil or ErrServerStopped", err)
		}
		for c := range seen.conns {
			checkReleased(t, c)
		}
	})
	return l
}

// dial returns a grpc-go client for l.
func dial(t testing.TB, l *bufconn.Listener, opts ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	opts = append([]grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return l.Dial() }),
	}, opts...)
	cc, err := grpc.NewClient("passthrough:///memory", opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cc.Close() })
	return cc
}

// start returns a Server and a client for it.
func start(t testing.TB, cfg Config, opts ...grpc.DialOption) (*Server, *grpc.ClientConn) {
	t.Helper()
	s := serverOf(t, cfg)
	return s, dial(t, listen(t, s), opts...)
}

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}
