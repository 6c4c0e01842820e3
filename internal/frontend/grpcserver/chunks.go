package grpcserver

// This file implements flow control and bookkeeping for chunks. The code in sendfrom.go builds and writes them.

const (
	// chunkBytes is the most flow-control window that one chunk may use. It is a multiple of the frame size
	// and fits into the cache of one core.
	chunkBytes = 32 * maxFrameBytes
	// maxGranted limits the total window granted to a connection's unwritten chunks.
	maxGranted = 2 * chunkBytes
)

// chunk is part of a message, encoded as DATA frames and ready to be written. It belongs to the goroutine
// that created it. While it is pending or being written, it is guarded by conn.mu.
type chunk struct {
	stream *stream
	frames []byte
	window int // number of message bytes in the chunk
	// done is closed when the chunk is written or dropped. It is nil if the chunk's creator writes the chunk itself.
	done    chan struct{}
	written bool
}

// chunkWindow is the flow-control state of a message from a Source. It is guarded by conn.mu.
type chunkWindow struct {
	wanted  int    // desired size of the next chunk, or 0 if no chunk is waiting for window
	granted int    // window granted for the next chunk
	pending *chunk // the stream's entry in chunkQueue.pending, if any
}

// chunkQueue holds the chunks of a connection. It is guarded by conn.mu.
type chunkQueue struct {
	ready   streamList // streams that have window available to build a chunk
	pending []*chunk   // chunks waiting to be written
	granted int        // window granted to chunks that are not written yet
}

// take returns the pending chunks and empties the queue.
func (q *chunkQueue) take() []*chunk {
	pending := q.pending
	q.pending = nil
	for _, p := range pending {
		if p.done != nil {
			p.stream.chunks.pending = nil
		}
	}
	return pending
}

// tryGrantLocked grants window to s unless other streams are ahead of s or no window is available.
func (c *conn) tryGrantLocked(s *stream, want int) bool {
	o := &c.mu.out
	if s.state.closed || s.send.bytes > 0 || o.send.available(s) <= 0 || o.chunks.ready.first != nil ||
		o.chunks.granted >= maxGranted {
		return false
	}
	c.grantLocked(s, want)
	return true
}

// grantLocked grants window for a chunk and wakes the goroutine that builds the chunk.
func (c *conn) grantLocked(s *stream, want int) {
	o := &c.mu.out
	n := min(want, o.send.available(s))
	if n <= 0 { // SETTINGS has reduced the window
		c.markReadyLocked(s)
		return
	}
	o.send.consume(s, n)
	o.chunks.granted += n
	c.addQueuedLocked(n)
	s.chunks.wanted, s.chunks.granted = 0, n
	s.waiting.wakeSender()
}

// returnWindowLocked takes back n bytes of unused window, which other streams may be waiting for.
func (c *conn) returnWindowLocked(s *stream, n int) {
	if n == 0 {
		return
	}
	o := &c.mu.out
	o.send.blocked.remove(s)
	s.send.windowDelta += n
	c.markReadyLocked(s)
	o.send.window += n
	c.releaseGrantLocked(n)
	if o.send.ready.first != nil || o.chunks.ready.first != nil {
		c.wakeLocked()
	}
}

// releaseGrantLocked subtracts n bytes of a chunk that was written or dropped.
func (c *conn) releaseGrantLocked(n int) {
	c.mu.out.chunks.granted -= n
	c.addQueuedLocked(-n)
}

// chunkWrittenLocked records that a chunk's write has finished. The ok argument says whether it succeeded.
func (c *conn) chunkWrittenLocked(p *chunk, ok bool) {
	c.releaseGrantLocked(p.window)
	p.written = ok
	if p.done != nil {
		close(p.done)
	}
}

// dropChunkLocked drops the pending chunk of a closed stream.
func (c *conn) dropChunkLocked(s *stream) {
	p, o := s.chunks.pending, &c.mu.out
	if p == nil {
		return
	}
	s.chunks.pending = nil
	for i, q := range o.chunks.pending {
		if q == p {
			o.chunks.pending = append(o.chunks.pending[:i], o.chunks.pending[i+1:]...)
			break
		}
	}
	c.returnWindowLocked(s, p.window)
	close(p.done)
}
