package transport

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/status"
)

// TestShutdown stops a server during calls.
func TestShutdown(t *testing.T) {
	for _, method := range []string{echoService, inlineEchoService} {
		t.Run("gracefully/"+method, func(t *testing.T) {
			var transcripts []string
			for _, engine := range engines(t) {
				transcripts = append(
					transcripts,
					stopGracefully(t, start(t, serverConfig{Engine: engine, Streams: 100}), "/"+method+"/Stream"),
				)
			}
			t.Log(transcripts[0])
			for i, text := range transcripts[1:] {
				if text != transcripts[0] {
					t.Errorf("%s: got %s, want %s", engines(t)[i+1], text, transcripts[0])
				}
			}
		})
	}
	for _, engine := range engines(t) {
		t.Run("at once/"+engine, func(t *testing.T) {
			s := start(t, serverConfig{Engine: engine, Streams: 100})
			conn := s.dial(t, false)
			ended := make(chan error, 2)
			for _, method := range []string{slowWait, inlineWait} {
				go func() { ended <- conn.Invoke(t.Context(), method, new(testpb.Empty), new(testpb.Empty)) }()
			}
			until(t, s, "both calls wait", func(m measure) bool { return m.Waiting == 2 })
			s.tell(t, "stop")
			for range 2 {
				if err := <-ended; status.Code(err) != codes.Unavailable {
					t.Errorf("a call that runs when the server stops ends with %v", err)
				}
			}
			until(t, s, "no call waits", func(m measure) bool { return m.Waiting == 0 })
		})
	}
}

// until polls the server's measurements until the given condition is true.
func until(t *testing.T, s *server, what string, ok func(measure) bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for limit := deadline(); !ok(s.tell(t, "measure")); <-tick.C {
		if time.Now().After(limit) {
			s.tell(t, "stacks")
			t.Fatalf("%s: timed out waiting for %s after %v; output:\n%s", s.engine, what, responseTimeout, s.said)
		}
	}
}

// stopGracefully returns the frames that a client with an open stream receives during a graceful
// stop. The stream continues until the client ends it.
func stopGracefully(t *testing.T, s *server, method string) string {
	t.Helper()
	w, err := dialWire(s.Plain, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	w.SetReadDeadline(deadline())
	w.hello()
	id := w.open(false, grpcFields(method)...)
	w.to.WriteData(id, false, framed(body(&testpb.Payload{Body: []byte("before")})))
	w.flush()
	var received []string
	hear := func(until http2.FrameType) {
		for {
			f, err := w.from.ReadFrame()
			if err != nil {
				received = append(received, "the end")
				return
			}
			switch f := f.(type) {
			case *http2.GoAwayFrame:
				received = append(received, fmt.Sprintf("GOAWAY %v last=%d", f.ErrCode, f.LastStreamID))
			case *http2.DataFrame:
				received = append(received, fmt.Sprintf("DATA %q", f.Data()))
			case *http2.HeadersFrame:
				received = append(received, fmt.Sprintf("HEADERS end=%v", f.StreamEnded()))
			case *http2.RSTStreamFrame:
				received = append(received, fmt.Sprintf("RST_STREAM %d", f.StreamID))
			case *http2.PingFrame:
				if !f.IsAck() {
					w.to.WritePing(true, f.Data)
					w.flush()
				}
				if !slices.Contains(received, "GOAWAY NO_ERROR last=2147483647") {
					continue // grpc-go measures the connection by pings
				}
			}
			if f.Header().Type == until {
				return
			}
		}
	}
	hear(http2.FrameData)
	s.tell(t, "stop gracefully")
	hear(http2.FrameGoAway)
	hear(http2.FrameGoAway)
	received = append(received, fmt.Sprintf("stopped=%v", s.tell(t, "measure").Stopped))
	w.to.WriteData(id, false, framed(body(&testpb.Payload{Body: []byte("after")})))
	w.flush()
	hear(http2.FrameData)
	w.to.WriteData(id, true, nil)
	w.flush()
	for !slices.Contains(received, "the end") {
		hear(0xff)
	}
	until(t, s, "stopped", func(m measure) bool { return m.Stopped })
	if conn, err := net.Dial("tcp", s.Plain); err == nil {
		conn.Close()
		received = append(received, "still listens")
	}
	return strings.Join(received, "; ")
}

// TestKeepAlive checks that the server pings an idle client. If there is no response, it ends the connection.
func TestKeepAlive(t *testing.T) {
	for _, engine := range engines(t) {
		for _, responses := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/answers %v", engine, responses), func(t *testing.T) {
				t.Parallel()
				w, err := dialWire(start(t, serverConfig{Engine: engine, Streams: 100, Restless: true}).Plain, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer w.Close()
				w.SetReadDeadline(deadline())
				w.hello()
				for pings := 0; pings < 3; {
					f, err := w.from.ReadFrame()
					if err != nil {
						if responses || pings == 0 {
							t.Errorf("cut off after %d pings: %v", pings, err)
						}
						return
					}
					if p, ok := f.(*http2.PingFrame); ok && !p.IsAck() {
						pings++
						if responses {
							w.to.WritePing(true, p.Data)
							w.flush()
						}
					}
				}
				if !responses {
					t.Error("pinged again instead of being cut off")
				}
			})
		}
	}
}

// TestClientGoesAway checks that when a client has disconnected, its calls end.
func TestClientGoesAway(t *testing.T) {
	for _, engine := range engines(t) {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			s := start(t, serverConfig{Engine: engine, Streams: 100})
			waiting := func(n int64) func(measure) bool { return func(m measure) bool { return m.Waiting == n } }
			for how, leave := range map[string]func(context.CancelFunc, *grpc.ClientConn){
				"cancels": func(cancel context.CancelFunc, _ *grpc.ClientConn) { cancel() },
				"closes":  func(_ context.CancelFunc, conn *grpc.ClientConn) { conn.Close() },
			} {
				conn := s.dial(t, false)
				ctx, cancel := context.WithCancel(t.Context())
				for i := range 20 {
					go conn.Invoke(ctx, []string{slowWait, inlineWait}[i%2], new(testpb.Empty), new(testpb.Empty))
				}
				until(t, s, "20 calls wait", waiting(20))
				leave(cancel, conn)
				until(t, s, "a client "+how+", and no call waits", waiting(0))
				cancel()
			}
			// A raw client does not cancel anything when the deadline passes.
			w, err := dialWire(s.Plain, nil)
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close()
			w.hello()
			for i := range 20 {
				w.to.WriteData(
					w.open(false, grpcFields([]string{slowWait, inlineWait}[i%2], "grpc-timeout", "3S")...),
					true,
					framed(nil),
				)
			}
			w.flush()
			until(t, s, "20 calls wait", waiting(20))
			until(t, s, "the deadline passes, and no call waits", waiting(0))
		})
	}
}
