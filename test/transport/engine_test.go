package transport

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/keepalive"

	_ "google.golang.org/grpc/encoding/gzip" // registers gzip for both engines and the clients
)

// Engines by name.
const (
	grpcGo  = "grpc-go"
	keelson = "keelson"
	netHTTP = "net/http" // the baseline for HTTP pages; does not serve gRPC
)

// The limits that a member sets by default.
const (
	maxRecvBytes     = 2 << 20
	keepAliveMinTime = 5 * time.Second
	keepAliveEvery   = 2 * time.Hour
	keepAliveTimeout = 20 * time.Second
)

// engine serves both listeners until the process exits.
type engine struct {
	name  string
	serve func(c serverConfig, plain, secure net.Listener) running
}

// The running interface represents an engine that has been started.
type running interface {
	GracefulStop()
	Stop()
}

// serverConfig holds the settings of a test server.
type serverConfig struct {
	Engine   string
	Streams  uint32 // limit of open streams per connection
	Pages    bool   // also serve pages, if the engine can
	Restless bool   // ping idle clients every second, with a timeout of a second
	Memory   int64  // the budget of Keelson's engine in bytes, or 0 for minBudget
	counts   *counters
}

// counters holds the counters that the handlers update.
type counters struct {
	waiting atomic.Int64 // running calls of Wait
}

func engineNamed(name string) (engine, error) {
	for _, e := range []engine{{grpcGo, serveGRPCGo}, {keelson, serveKeelson}, {netHTTP, serveNetHTTP}} {
		if e.name == name {
			return e, nil
		}
	}
	return engine{}, fmt.Errorf("there is no engine %q", name)
}

// inlineService is a second service with the methods of the interop service and Wait. Keelson's
// engine runs its handlers on the goroutine that reads the connection (inline). grpc-go has no such
// handlers.
const inlineService = "conformance.Inline"

// waitService has one method, Wait, which ends when the client cancels the call.
const waitService = "conformance.Slow"

func serveGRPCGo(c serverConfig, plain, secure net.Listener) running {
	every, timeout := c.keepAlive()
	s := grpc.NewServer(
		grpc.Creds(grpcCredentials{insecure.NewCredentials()}),
		grpc.MaxRecvMsgSize(maxRecvBytes), grpc.MaxSendMsgSize(math.MaxInt32), grpc.MaxConcurrentStreams(c.Streams),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepAliveMinTime}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: every, Timeout: timeout}),
	)
	registerOrdinary(s, c.counts)
	s.RegisterService(inlineDesc(c.counts), interop.NewTestServer())
	s.RegisterService(echoDesc(inlineEchoService), nil)
	for _, l := range []net.Listener{plain, secure} {
		go s.Serve(l)
	}
	return s
}

// keepAlive returns the interval between the server's pings and the timeout for each ping's response.
func (c serverConfig) keepAlive() (every, timeout time.Duration) {
	if c.Restless {
		return time.Second, time.Second
	}
	return keepAliveEvery, keepAliveTimeout
}

// serveNetHTTP serves the pages with net/http.
func serveNetHTTP(c serverConfig, plain, secure net.Listener) running {
	protocols := new(http.Protocols)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	s := &http.Server{
		Handler:   pages(),
		Protocols: protocols,
		HTTP2:     &http.HTTP2Config{MaxConcurrentStreams: int(min(c.Streams, math.MaxInt32))},
	}
	for _, l := range []net.Listener{plain, secure} {
		go s.Serve(l)
	}
	return httpServer{s}
}

type httpServer struct{ *http.Server }

func (s httpServer) GracefulStop() { s.Shutdown(context.Background()) }
func (s httpServer) Stop()         { s.Close() }

// registerOrdinary registers the services that have ordinary handlers in every engine.
func registerOrdinary(s grpc.ServiceRegistrar, counts *counters) {
	testpb.RegisterTestServiceServer(s, interop.NewTestServer())
	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: waitService, HandlerType: (*any)(nil), Methods: []grpc.MethodDesc{waitDesc(counts)},
	}, nil)
	s.RegisterService(echoDesc(echoService), nil)
}

// inlineDesc returns the inline service with ordinary handlers.
func inlineDesc(counts *counters) *grpc.ServiceDesc {
	d := testpb.TestService_ServiceDesc
	d.ServiceName = inlineService
	d.Methods = append(append([]grpc.MethodDesc(nil), d.Methods...), waitDesc(counts))
	return &d
}

func waitDesc(counts *counters) grpc.MethodDesc {
	return grpc.MethodDesc{
		MethodName: "Wait",
		Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			if err := decode(new(testpb.Empty)); err != nil {
				return nil, err
			}
			counts.waiting.Add(1)
			defer counts.waiting.Add(-1)
			<-ctx.Done()
			return nil, ctx.Err()
		},
	}
}
