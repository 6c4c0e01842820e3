package grpcserver

import "keelson/internal/base/bufpool"

func (s *Server) newCall() *Call {
	if c, ok := s.calls.Get().(*Call); ok {
		return c
	}
	return new(Call)
}

// releaseCallLocked drops a reference to a Call. Dropping the last reference returns the Call to the pool, if
// the Call has a response. A Call that never reached its handler is left to the garbage collector, because the
// reader may still use it.
func (c *conn) releaseCallLocked(call *Call) {
	call.refs--
	if call.refs == 0 && call.responded && !call.contextUsed {
		call.next = c.mu.notify.freeCalls
		c.mu.notify.freeCalls = call
	}
}

// freeCalls returns a list of Calls to the pool.
func (s *Server) freeCalls(list *Call) {
	for c := list; c != nil; {
		next := c.next
		if c.pooled != nil {
			bufpool.Pool.Put(c.pooled)
		}
		s.freeHeaders(c.headers)
		queue, attached := c.send.segments[:0], c.attached
		*c = Call{attached: attached}
		c.send.segments = queue
		s.calls.Put(c)
		c = next
	}
}

func (s *Server) newHeaders() *requestHeaders {
	if h, ok := s.headers.Get().(*requestHeaders); ok {
		return h
	}
	return new(requestHeaders)
}

// freeHeaders returns request headers to the pool, unless a cache or a context refers to them. Long lists are
// not kept either, because the next stream would hold their memory without a charge.
func (s *Server) freeHeaders(h *requestHeaders) {
	const maxFields = 32
	if !h.cached && !h.contextUsed && cap(h.fields) <= maxFields {
		h.reset()
		s.headers.Put(h)
	}
}

func (s *Server) getBuffer() *[]byte {
	if b, ok := s.buffers.Get().(*[]byte); ok {
		return b
	}
	const firstBytes = 4 << 10
	b := make([]byte, 0, firstBytes)
	return &b
}

// putBuffer returns the output buffer buf to the pool. The slice b is the buffer's content, which may have
// been reallocated as it grew.
func (s *Server) putBuffer(b []byte, buf *[]byte) {
	if cap(b) <= pooledBytes {
		*buf = b[:0]
		s.buffers.Put(buf)
	}
}

// getChunk returns a buffer for a chunk and the trailers that may follow it.
func (s *Server) getChunk() *[]byte {
	if b, ok := s.chunks.Get().(*[]byte); ok {
		return b
	}
	const tailBytes = 256
	b := make([]byte, 0, chunkBytes+chunkBytes/maxFrameBytes*frameHeaderBytes+tailBytes)
	return &b
}

func (s *Server) putChunk(b *[]byte) { s.chunks.Put(b) }
