package grpcserver

import "keelson/internal/base/memory"

// This file implements flow control and bookkeeping for chunks. The code in sendfrom.go builds and writes them.

const (
	// chunkBytes is the most flow-control window that one chunk may use. It is a multiple of the frame size
	// and fits into the cache of one core.
	chunkBytes = 32 * maxFrameBytes
	// maxGranted limits the total window granted to a connection's unwritten chunks.
	maxGranted = 2 * chunkBytes
	// pressureGranted replaces maxGranted while memory is short. Each chunk is then a single frame.
	pressureGranted = 4 * maxFrameBytes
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
func (s *stream) tryGrantLocked(want int) bool {
	c := s.conn
	o := &c.mu.out
	if s.state.closed || s.send.bytes > 0 || o.send.available(s) <= 0 || o.chunks.ready.first != nil ||
		!c.mayGrantLocked() {
		return false
	}
	s.grantLocked(want)
	return true
}

// mayGrantLocked reports whether the connection may have another unwritten chunk.
func (c *conn) mayGrantLocked() bool {
	granted := c.mu.out.chunks.granted
	return granted < pressureGranted || granted < maxGranted && c.memory.Pressure() == memory.None
}

// grantLocked grants window for a chunk and wakes the goroutine that builds the chunk.
func (s *stream) grantLocked(want int) {
	c := s.conn
	o := &c.mu.out
	n := min(want, o.send.available(s))
	if n <= 0 { // SETTINGS has reduced the window
		s.markReadyLocked()
		return
	}
	if n > maxFrameBytes && c.memory.TryGrow(memory.Responses, n) {
		c.countQueuedLocked(n)
	} else {
		n = min(n, maxFrameBytes)
		c.addQueuedLocked(n)
	}
	o.send.consume(s, n)
	o.chunks.granted += n
	s.chunks.wanted, s.chunks.granted = 0, n
	s.waiting.wakeSender()
}

// returnWindowLocked takes back n bytes of unused window, which other streams may be waiting for.
func (s *stream) returnWindowLocked(n int) {
	c := s.conn
	if n == 0 {
		return
	}
	o := &c.mu.out
	o.send.blocked.remove(s)
	s.send.windowDelta += n
	s.progress.bytes -= int64(n)
	s.markReadyLocked()
	o.send.window += n
	c.releaseGrantLocked(n)
	if o.hasReady() {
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
func (s *stream) dropChunkLocked() {
	c := s.conn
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
	s.returnWindowLocked(p.window)
	close(p.done)
}
