package transport

import (
	"crypto/tls"
	"fmt"
	"io"
	"testing"

	"golang.org/x/net/http2"
	testpb "google.golang.org/grpc/interop/grpc_testing"
)

// TestBackPressure requests more responses than a server buffers for one connection, and delays reading them.
// Every response must arrive intact, and other clients must be served in the meantime.
func TestBackPressure(t *testing.T) {
	const calls, size = 400, 256 << 10
	for _, engine := range engines(t) {
		for _, method := range []string{ordinaryUnary, inlineUnary} {
			for _, security := range []string{"plaintext", "tls"} {
				t.Run(engine+method+"/"+security, func(t *testing.T) {
					config := serverConfig{Engine: engine, Streams: 1000}
					if method == ordinaryUnary {
						// Unlike a member's handlers, these build their responses without reserving memory first.
						config.Memory = 2 * calls * size
					}
					s := start(t, config)
					v := newCaller(t, s)
					v.start()
					w := s.wire(t, security == "tls")
					if err := w.hello(wideOpen...); err != nil {
						t.Fatal(err)
					}
					w.to.WriteWindowUpdate(0, 1<<31-1-65535)
					for range calls {
						w.call(method, body(&testpb.SimpleRequest{ResponseSize: size}))
					}
					if err := w.flush(); err != nil {
						t.Fatal(err)
					}
					v.wait(holdCalls)
					if err := w.readResponses(calls, size); err != nil {
						t.Error(err)
					}
					if err := v.finish(); err != nil {
						t.Errorf("%s: the other client was not served: %v", engine, err)
					}
				})
			}
		}
	}
}

// wire connects a raw client. It is closed at the end of the test.
func (s *server) wire(t *testing.T, secure bool) *wire {
	t.Helper()
	addr, config := s.Plain, (*tls.Config)(nil)
	if secure {
		var err error
		if config, err = s.clientTLS(); err != nil {
			t.Fatal(err)
		}
		config.ServerName = "127.0.0.1"
		addr = s.TLS
	}
	w, err := dialWire(addr, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.Close() })
	return w
}

// readResponses reads until the given number of streams have ended, each with at least size bytes.
func (w *wire) readResponses(streams, size int) error {
	got := map[uint32]int{}
	for open := streams; open > 0; {
		w.SetReadDeadline(deadline())
		f, err := w.from.ReadFrame()
		if err != nil {
			return fmt.Errorf("after %d of %d responses: %w", streams-open, streams, err)
		}
		switch f := f.(type) {
		case *http2.DataFrame:
			got[f.StreamID] += len(f.Data())
		case *http2.HeadersFrame:
			if !f.StreamEnded() {
				continue
			}
			open--
			if got[f.StreamID] < size {
				return fmt.Errorf("stream %d ends after %d bytes: %w", f.StreamID, got[f.StreamID], io.ErrUnexpectedEOF)
			}
		case *http2.RSTStreamFrame, *http2.GoAwayFrame:
			return fmt.Errorf("got %v, want a response", f)
		}
	}
	return nil
}
