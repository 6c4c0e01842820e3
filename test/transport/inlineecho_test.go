package transport

import (
	"bytes"
	"sync"

	"google.golang.org/grpc/mem"

	"keelson/internal/frontend/grpcserver"
)

// handleInlineEcho registers the echo service with inline handlers. They return messages without
// decoding them.
func handleInlineEcho(s *grpcserver.Server) {
	method := func(name string) string { return "/" + inlineEchoService + "/" + name }
	s.HandleUnary(method("Unary"), func(c *grpcserver.Call) { c.Reply(c.Message()) })
	s.HandleUnary(method("Tell"), func(c *grpcserver.Call) {
		text := knows(c.Context(), c.Method(), c.Peer(), c.AllMetadata())
		// A message with one field, Payload.body.
		c.Reply(append(appendLength([]byte{0x12}, len(text)), text...))
	})
	later := &laterEcho{wake: make(chan struct{}, 1)}
	go later.run()
	s.HandleUnary(method("Later"), later.take)
	s.HandleStream(method("Stream"), func(s *grpcserver.Stream) (grpcserver.StreamHandler, error) {
		return &inlineEcho{s}, nil
	})
}

func appendLength(b []byte, n int) []byte {
	for ; n >= 0x80; n >>= 7 {
		b = append(b, byte(n)|0x80)
	}
	return append(b, byte(n))
}

type inlineEcho struct{ stream *grpcserver.Stream }

func (e *inlineEcho) Message(b []byte) { e.stream.Send(b) }
func (e *inlineEcho) HalfClosed()      { e.stream.Finish(nil) }
func (e *inlineEcho) Done(error)       {}

// laterEcho uses a single goroutine to respond to calls from all connections in batches, like a member's
// applier.
type laterEcho struct {
	wake chan struct{} // capacity 1; holds a value while the waiting list is not empty

	mu      sync.Mutex
	waiting []laterCall
}

type laterCall struct {
	call    *grpcserver.Call
	message []byte
}

func (l *laterEcho) take(c *grpcserver.Call) {
	c.OnAbandon(func(error) {}) // the call still gets a response
	l.mu.Lock()
	l.waiting = append(l.waiting, laterCall{c, bytes.Clone(c.Message())})
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *laterEcho) run() {
	var replies grpcserver.Replies
	for range l.wake {
		l.mu.Lock()
		calls := l.waiting
		l.waiting = nil
		l.mu.Unlock()
		for i, c := range calls {
			if i%2 == 0 {
				replies.Reply(c.call, c.message)
			} else {
				replies.ReplyBuffer(c.call, mem.SliceBuffer(c.message))
			}
		}
		replies.Flush()
	}
}
