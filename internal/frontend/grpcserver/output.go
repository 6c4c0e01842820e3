package grpcserver

import "sync"

// output holds what a connection sends next. It is guarded by conn.mu.
//
//	headers, small messages, control frames ---+
//	                                           v
//	send queues of streams -- flow control --> bytes ---+--> socket
//	messages from a Source -- flow control --> chunks --+
//
// One write takes the bytes first, then the chunks.
type output struct {
	bytes []byte  // complete frames
	buf   *[]byte // the pool's handle of bytes; nil: bytes is nil
	// writing is set while a goroutine writes. Other goroutines leave their output to that goroutine.
	writing bool
	writeAt instant   // when a blocking write has started; 0: none runs
	woken   bool      // the writer goroutine or a batch writer was woken and has not started
	batch   bool      // the reader handles frames and flushes afterwards
	failed  bool      // a write has failed
	written sync.Cond // the reader waits here until bytes are written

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
	// tryWriteBytes is the longest output that Replies.Flush writes itself. batchWriteBytes is the
	// same for a batch writer.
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

// wakeLocked ensures that the output is written. If the reader is in a batch, it flushes
// afterwards. If a goroutine writes, it continues. Otherwise the writer goroutine is woken.
func (c *conn) wakeLocked() {
	o := &c.mu.out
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
