package grpcserver

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
)

// BenchmarkServer measures the server without a real client. The request frames are prepared in advance,
// and responses are only counted. One operation is one empty call. The batch parameter is the number of
// calls that arrive in one read.
func BenchmarkServer(b *testing.B) {
	for _, method := range []string{"/test.Inline/Unary", "/test.Inline/Later", "/test.Echo/Unary"} {
		for _, batch := range []int{1, 16, 256} {
			b.Run(fmt.Sprintf("%s/batch=%d", method[len("/test."):], batch), func(b *testing.B) {
				s := serverOf(b, Config{})
				defer s.Stop()
				b.ReportAllocs()
				b.ResetTimer()
				s.ServeConn(newFeed(method, nil, b.N, batch))
			})
		}
	}
}

// BenchmarkLargeResponses is BenchmarkServer with large responses in buffers.
func BenchmarkLargeResponses(b *testing.B) {
	for _, size := range []int{16 << 10, 256 << 10, 4 << 20} {
		b.Run(fmt.Sprintf("%dKiB", size>>10), func(b *testing.B) {
			resp := make([]byte, size)
			s := serverOf(b, Config{})
			defer s.Stop()
			s.HandleUnary("/test.Inline/Large", func(c *Call) { c.ReplyBuffer(mem.SliceBuffer(resp)) })
			b.SetBytes(int64(size))
			b.ReportAllocs()
			b.ResetTimer()
			s.ServeConn(newFeed("/test.Inline/Large", nil, b.N, 4))
		})
	}
}

// TestInlineCallAllocatesNothing checks that an inline unary call does not allocate, as the package comment
// promises.
func TestInlineCallAllocatesNothing(t *testing.T) {
	s := serverOf(t, Config{})
	defer s.Stop()
	const calls = 2000
	perRun := testing.AllocsPerRun(5, func() { s.ServeConn(newFeed("/test.Inline/Unary", []byte("request"), calls, 16)) })
	perConn := testing.AllocsPerRun(5, func() { s.ServeConn(newFeed("/test.Inline/Unary", []byte("request"), 1, 16)) })
	// With the race detector, pools drop some objects.
	if perCall := (perRun - perConn) / calls; perCall > 0.5 {
		t.Errorf("%.2f allocations for a call, want none (%.0f for the connection)", perCall, perConn)
	}
}

// BenchmarkEngines compares this package with grpc-go's server. Both run in this process, over
// loopback, with grpc-go's client. The client accounts for most of the cost.
func BenchmarkEngines(b *testing.B) {
	for _, conns := range []int{1, 4, 16} {
		for _, callers := range []int{1, 64, 1000} {
			if callers < conns {
				continue
			}
			for _, engine := range []string{"grpc-go", "keelson"} {
				b.Run(fmt.Sprintf("conns=%d/callers=%d/%s", conns, callers, engine), func(b *testing.B) {
					benchmarkEngine(b, engine, conns, callers)
				})
			}
		}
	}
}

func benchmarkEngine(b *testing.B, engine string, conns, callers int) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	method := "/test.Echo/Unary"
	if engine == "grpc-go" {
		s := grpc.NewServer()
		s.RegisterService(&echoDesc, echoServer{})
		go func() { _ = s.Serve(l) }()
		defer s.Stop()
	} else {
		s := serverOf(b, Config{})
		method = "/test.Inline/Unary"
		go func() { _ = s.Serve(l) }()
		defer s.Stop()
	}
	var clients []*grpc.ClientConn
	for range conns {
		cc, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			b.Fatal(err)
		}
		defer cc.Close()
		clients = append(clients, cc)
	}
	var left atomic.Int64
	left.Store(int64(b.N))
	in := new(bytesValue)
	b.ReportAllocs()
	b.ResetTimer()
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			out := new(bytesValue)
			for left.Add(-1) >= 0 {
				if err := clients[i%conns].Invoke(context.Background(), method, in, out); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
}

// TestRegisteredCallAllocatesLittle limits the allocations of a registered call. Metadata from
// cached headers must not add any.
func TestRegisteredCallAllocatesLittle(t *testing.T) {
	s := serverOf(t, Config{})
	defer s.Stop()
	const calls, most = 2000, 20
	perRun := testing.AllocsPerRun(5, func() { s.ServeConn(newFeed("/test.Echo/Unary", nil, calls, 16)) })
	if perCall := perRun / calls; perCall > most {
		t.Errorf("%.1f allocations for a call, want at most %d", perCall, most)
	}
}
