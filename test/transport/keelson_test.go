package transport

import (
	"context"
	"net"

	"go.uber.org/zap"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/interop"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
)

// minBudget is the least memory that a member gives to its clients.
const minBudget = 32 << 20

// serveKeelson starts Keelson's engine with the limits that a member configures. All other limits keep the
// engine's defaults, as in production.
func serveKeelson(c serverConfig, plain, secure net.Listener) running {
	every, timeout := c.keepAlive()
	budget := memory.New(memory.Config{Total: max(c.Memory, minBudget), Clock: clock.Real{}})
	go budget.Run(context.Background()) // until the process exits
	config := grpcserver.Config{
		Clock: clock.Real{}, Logger: zap.NewNop(), Memory: budget,
		MaxRecvBytes: maxRecvBytes, MaxConcurrentStreams: c.Streams,
		KeepAliveMinTime: keepAliveMinTime, KeepAliveInterval: every, KeepAliveTimeout: timeout,
		// As in a member, a connection that has made a call is evicted after those that have not.
		Identify: func(r grpcserver.Requester) (string, bool) { return memory.Host(r.Peer().Addr), true },
		ConnInfo: func(c net.Conn) credentials.AuthInfo {
			info, _ := authInfo(c)
			return info
		},
	}
	if c.Pages {
		config.HTTP = pages()
	}
	s := grpcserver.New(config)
	registerOrdinary(s, c.counts)
	// Methods without an inline handler get an ordinary one.
	desc := inlineDesc(c.counts)
	s.RegisterService(desc, interop.NewTestServer())
	handleInline(s, c.counts)
	handleInlineEcho(s)
	for _, l := range []net.Listener{plain, secure} {
		go s.Serve(l)
	}
	return s
}

func handleInline(s *grpcserver.Server, counts *counters) {
	method := func(name string) string { return "/" + inlineService + "/" + name }
	s.HandleUnary(method("EmptyCall"), func(c *grpcserver.Call) { c.Reply(nil) })
	s.HandleUnary(method("UnaryCall"), inlineUnaryCall)
	s.HandleUnary(method("Wait"), func(c *grpcserver.Call) {
		counts.waiting.Add(1)
		c.OnAbandon(func(err error) {
			counts.waiting.Add(-1)
			c.Fail(err)
		})
	})
	s.HandleStream(method("StreamingOutputCall"), openOutput)
	s.HandleStream(method("FullDuplexCall"), openOutput)
	s.HandleStream(method("StreamingInputCall"), func(s *grpcserver.Stream) (grpcserver.StreamHandler, error) {
		return &inlineSum{stream: s}, nil
	})
}
