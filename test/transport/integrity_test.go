package transport

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
)

// TestIntegrity sends random bytes through many concurrent calls and streams, some of which are canceled or
// have short deadlines. The same bytes must come back, which checks that an engine that reuses buffers never
// mixes them up.
func TestIntegrity(t *testing.T) {
	const clients, rounds = 8, 30
	for _, engine := range engines(t) {
		t.Run(engine, func(t *testing.T) {
			s := start(t, serverConfig{Engine: engine, Streams: 1000})
			var conns []*grpc.ClientConn
			for _, security := range []bool{false, true} {
				conns = append(
					conns,
					s.dial(t, security),
					s.dial(t, security, grpc.WithDefaultCallOptions(grpc.UseCompressor("gzip"))),
				)
			}
			parallel(clients*len(conns), func(i int) {
				g := &echoer{
					Rand:  rand.New(rand.NewPCG(1, uint64(i))),
					bytes: rand.NewChaCha8([32]byte{byte(i)}),
					conn:  conns[i%len(conns)],
				}
				for range rounds {
					if err := g.ask(t.Context()); err != nil {
						t.Errorf("client %d: %v", i, err)
						return
					}
				}
			})
		})
	}
}

// echoer makes random calls.
type echoer struct {
	*rand.Rand
	bytes *rand.ChaCha8
	conn  *grpc.ClientConn
}

func (g *echoer) payload() *testpb.Payload {
	sizes := []int{0, 1, 100, 4096, 16384, 70_000, 300_000}
	b := make([]byte, g.IntN(1+sizes[g.IntN(len(sizes))]))
	g.bytes.Read(b)
	return &testpb.Payload{Body: b}
}

func (g *echoer) ask(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	service := []string{echoService, inlineEchoService}[g.IntN(2)]
	method := []string{"Unary", "Later", "Stream"}[g.IntN(3)]
	givenUp := g.IntN(4) == 0
	switch patience := time.Duration(g.IntN(5000)) * time.Microsecond; {
	case givenUp && g.IntN(2) == 0:
		defer time.AfterFunc(patience, cancel).Stop()
	case givenUp:
		ctx, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	var err error
	if path := "/" + service + "/" + method; method == "Stream" {
		err = g.stream(ctx, path)
	} else {
		err = g.unary(ctx, path)
	}
	if code := status.Code(err); givenUp && (code == codes.Canceled || code == codes.DeadlineExceeded) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s/%s: %w", service, method, err)
	}
	return nil
}

func (g *echoer) unary(ctx context.Context, path string) error {
	sent, got := g.payload(), new(testpb.Payload)
	if err := g.conn.Invoke(ctx, path, sent, got); err != nil {
		return err
	}
	return equal(sent, got)
}

func (g *echoer) stream(ctx context.Context, path string) error {
	s, err := g.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, path)
	if err != nil {
		return err
	}
	var sent []*testpb.Payload
	for range g.IntN(5) {
		sent = append(sent, g.payload())
	}
	go func() {
		for _, p := range sent {
			if s.SendMsg(p) != nil {
				return // RecvMsg returns the error
			}
		}
		s.CloseSend()
	}()
	for _, p := range sent {
		got := new(testpb.Payload)
		if err := s.RecvMsg(got); err != nil {
			return err
		}
		if err := equal(p, got); err != nil {
			return err
		}
	}
	if err := s.RecvMsg(new(testpb.Payload)); err != io.EOF {
		return err
	}
	return nil
}

func equal(sent, got *testpb.Payload) error {
	if !bytes.Equal(sent.Body, got.Body) {
		return fmt.Errorf("sent %d bytes, got %d other ones", len(sent.Body), len(got.Body))
	}
	return nil
}
