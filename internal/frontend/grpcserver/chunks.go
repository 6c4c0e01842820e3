package grpcserver

// This file implements flow control and bookkeeping for chunks. sendfrom.go builds and writes them.

const (
	// chunkBytes is the largest window of a chunk. It is a multiple of the frame size and fits into
	// the cache of one core.
	chunkBytes = 32 * maxFrameBytes
	// maxGranted limits the total window granted to a connection's unwritten chunks.
	maxGranted = 2 * chunkBytes
)

// chunk is a part of a message in DATA frames, ready to be written. It belongs to the goroutine
// that made it. While it is pending or being written, it is guarded by conn.mu.
type chunk struct {
	stream  *stream
	frames  []byte
	window  int           // bytes of the message in it
	done    chan struct{} // closed when it is written or dropped; nil: the goroutine that made it writes it
	written bool
}

// chunkWindow is the flow control for a message from a Source. It is guarded by conn.mu.
type chunkWindow struct {
	wanted  int    // bytes that the next chunk could have; 0: no chunk waits for window
	granted int    // window for the next chunk
	pending *chunk // is in chunkQueue.pending
}

// chunkQueue has the chunks of a connection. It is guarded by conn.mu.
type chunkQueue struct {
	ready   streamList // streams that have window to make a chunk
	pending []*chunk   // wait to be written
	granted int        // window of chunks that are not written yet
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

// tryGrantLocked grants window to s unless other streams are ahead of it or none is available.
func (c *conn) tryGrantLocked(s *stream, want int) bool {
	o := &c.mu.out
	if s.state.closed || s.send.bytes > 0 || o.send.available(s) <= 0 || o.chunks.ready.first != nil ||
		o.chunks.granted >= maxGranted {
		return false
	}
	c.grantLocked(s, want)
	return true
}

// grantLocked grants window for a chunk and wakes the goroutine that makes it.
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

// returnWindowLocked takes back window that is not used. Other streams may wait for it.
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

// chunkWrittenLocked records the end of a chunk's write. ok reports whether the write succeeded.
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
