package grpcserver

import (
	"sync"

	"keelson/internal/base/memory"
)

// output holds what a connection sends next. It is guarded by conn.mu.
//
//	headers, small messages, control frames ---+
//	                                           v
//	send queues of streams -- flow control --> bytes ---+--> socket
//	messages from a Source -- flow control --> chunks --+
//
// Each write sends the contents of the bytes field first, then the chunks.
type output struct {
	bytes []byte  // complete frames
	buf   *[]byte // the pooled buffer behind the bytes field, or nil if that field is nil
	// The writing field is set while a goroutine is writing. Other goroutines leave their output to that goroutine.
	writing bool
	writeAt instant   // when the current blocking write started, or 0 if there is none
	woken   bool      // the writer goroutine or a batch writer was woken and has not started
	batch   bool      // the reader is handling frames and will flush afterward
	unsent  bool      // conn.writer holds bytes that did not fit into the socket; only a blocking write may follow
	failed  bool      // a write has failed
	written sync.Cond // the reader waits here until bytes are written

	inWrite  int // bytes held by a blocking write, or left over from a nonblocking one
	charged  int // see chargeOutputLocked
	progress progress
	ping     bandwidthPing

	send   connSend
	chunks chunkQueue
}

const (
	// Messages go straight into the output while it has less than directBytes. Otherwise they go
	// into the send queue of their stream, where they are counted.
	directBytes = 256 << 10
	// fillBytes is how much queued data is moved to the output for one write.
	fillBytes = 64 << 10
	// inlineWriteBytes is the longest output that the reader writes after a batch. The socket
	// buffer usually takes that without blocking.
	inlineWriteBytes = 32 << 10
	// tryWriteBytes is the largest output that Replies.Flush writes itself, and batchWriteBytes is the
	// largest output that a batch writer writes.
	tryWriteBytes   = 4 << 10
	batchWriteBytes = 16 << 10
	// pauseReadBytes is the amount of pending output at which the reader blocks until the client reads.
	pauseReadBytes = 512 << 10
	// pooledBytes is the largest output buffer that goes back to the pool.
	pooledBytes = 512 << 10
)

// begin returns the buffer to append to.
func (o *output) begin(s *Server) []byte {
	if o.buf == nil {
		o.buf = s.getBuffer()
		o.bytes = (*o.buf)[:0]
	}
	return o.bytes
}

// take returns the bytes and leaves the output empty.
func (o *output) take() (b []byte, buf *[]byte) {
	b, buf = o.bytes, o.buf
	o.bytes, o.buf = nil, nil
	return b, buf
}

// release returns the buffer of a closed connection to the pool.
func (o *output) release(s *Server) {
	if b, buf := o.take(); buf != nil {
		s.putBuffer(b, buf)
	}
}

// isPending reports whether there are bytes for the next write.
func (o *output) isPending() bool { return len(o.bytes) > 0 || len(o.chunks.pending) > 0 || o.unsent }

// hasReady reports whether a stream has data and window, and waits only for the connection.
func (o *output) hasReady() bool { return o.send.ready.first != nil || o.chunks.ready.first != nil }

// mayWriteDirectLocked reports whether n bytes may go straight into the output. While memory is short, they wait
// in their stream's queue instead, where the handler sees them and a reset frees them.
func (c *conn) mayWriteDirectLocked(n int) bool {
	n += len(c.mu.out.bytes)
	return n <= smallOutputBytes || n <= directBytes && c.memory.Pressure() == memory.None
}

// wakeLocked ensures that the output will be written. If the reader is in a batch, the reader flushes
// afterward. If a goroutine is already writing, that goroutine continues. Otherwise the writer goroutine is woken.
func (c *conn) wakeLocked() {
	o := &c.mu.out
	if o.writing { // the write may be blocked, and then the output grows
		c.chargeOutputLocked()
	}
	if o.woken || o.writing || o.batch && len(o.bytes) < fillBytes {
		return
	}
	o.woken = true
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// wakeOrGatherLocked wakes the connection, or adds it to r, which wakes it in Flush.
func (c *conn) wakeOrGatherLocked(r *Replies) {
	if r == nil {
		c.wakeLocked()
		return
	}
	if c.mu.gatheredBy != r {
		c.mu.gatheredBy = r
		r.conns = append(r.conns, c)
	}
}
