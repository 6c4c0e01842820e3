package transport

import "testing"

// TestBusyClient checks that the server does not close a busy client's connection. Like grpc-go's client, the
// test client sends pings after responses, and follows each large response with a window update that arrives
// after the stream has ended.
func TestBusyClient(t *testing.T) {
	const batches, calls = 60, 500
	for _, engine := range engines(t) {
		t.Run(engine, func(t *testing.T) {
			w := start(t, serverConfig{Engine: engine, Streams: 1000}).wire(t, false)
			if err := w.hello(wideOpen...); err != nil {
				t.Fatal(err)
			}
			for range batches {
				first := w.next
				for range calls {
					w.call([]string{ordinaryUnary, inlineUnary}[int(w.next/2)%2], nil)
				}
				if err := w.flush(); err != nil {
					t.Fatal(err)
				}
				if err := w.readResponses(calls, 0); err != nil {
					t.Fatal(err)
				}
				for id := first; id < w.next; id += 2 {
					w.to.WriteWindowUpdate(id, 20_000)
				}
				w.to.WriteWindowUpdate(0, 1<<20)
				w.to.WritePing(false, mark)
			}
		})
	}
}
