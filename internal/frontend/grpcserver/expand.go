package grpcserver

import (
	"bytes"
	"encoding/binary"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"

	"keelson/internal/base/bufpool"
)

// A compressed message may expand to a thousand times its length, so flow control does not bound its memory. It stays
// compressed until it would have been given window in its expanded form: the handler is ready for it, and its memory
// is reserved as for a long message. Until then its stream is paused. A paused stream gets no window, and what still
// arrives for it is kept as it is. The reader continues with other streams.

// pausedRequest is what has arrived after the message that a stream is paused at. It is owned by the reader goroutine.
type pausedRequest struct {
	size  int // how far the message may expand
	rest  []byte
	ended bool // END_STREAM follows
}

func (p *pausedRequest) capacity() int {
	if p == nil {
		return 0
	}
	return cap(p.rest)
}

// expandMessage delivers the complete, compressed message in s.request.partial, provided that it may expand to the
// given size. Otherwise it pauses the stream. The rest argument is what follows the message.
func (s *stream) expandMessage(size int, rest []byte) *status.Status {
	c, limit := s.conn, s.conn.srv.cfg.MaxRecvBytes
	if call, ok := s.receiver.(*Call); ok && call.hasMsg {
		return call.message(nil) // a second message is an error, whatever it contains
	}
	for {
		c.mu.Lock()
		s.recv.missing = 0
		if !s.recv.long.isAdmitted() {
			s.releaseLongLocked() // the client had sent the message before its window shrank
		}
		admitted := s.admitExpansionLocked(size, s.request.partial.capacity())
		if !admitted {
			s.recv.expansion = expansion{size: size, buffer: s.request.partial.capacity(), paused: true}
		}
		c.mu.Unlock()
		if !admitted {
			s.request.paused = &pausedRequest{size: size, rest: bytes.Clone(rest)}
			return nil
		}
		whole, st := c.srv.decompress(s.compressor, (*s.request.partial.buf)[prefixBytes:], size)
		switch {
		case st != nil:
			return st
		case whole != nil:
			s.request.partial.free()
			st = s.receiver.message(*whole)
			s.releaseBuffer(whole)
			s.messageDelivered()
			return st
		case size == limit:
			return status.Newf(codes.ResourceExhausted,
				"grpc: received message after decompression larger than max %d", limit)
		}
		size = min(max(4*size, smallMessageBytes), limit)
	}
}

// expansion describes the message that a stream is paused at. It is guarded by conn.mu.
type expansion struct {
	size   int // how far the message may expand
	buffer int // the memory of its compressed form
	paused bool
	ready  bool // the stream is in conn.mu.resumable
}

// admitExpansionLocked reports whether a message in a buffer of the given capacity may expand to the given size now.
// If not, updateWindowLocked is called when that may have changed.
func (s *stream) admitExpansionLocked(size, buffer int) bool {
	r := &s.recv
	switch {
	case s.state.closed:
		return false
	case r.long != nil && r.long.waiting:
		return false
	case r.throttled || r.unread > 0 && r.unread+size > s.wholeWindowLocked():
		if r.long != nil { // the handler may take any time
			r.long.reservation.LimitOverdraft()
		}
		return false
	}
	return size <= smallMessageBytes || s.reserveLongLocked(buffer+messageCost(s, size))
}

// resumeLocked has the reader continue with a paused stream if its message may expand now.
func (s *stream) resumeLocked() {
	c, e := s.conn, &s.recv.expansion
	if e.ready || !s.admitExpansionLocked(e.size, e.buffer) {
		return
	}
	if m := s.recv.long; m != nil { // the reader may be waiting for a client that does not read
		m.reservation.LimitOverdraft()
	}
	e.ready = true
	c.mu.resumable = append(c.mu.resumable, s)
	c.mu.notify.calls = append(c.mu.notify.calls, c.interruptRead)
}

// resume continues with the request of a paused stream. It runs on the reader goroutine.
func (s *stream) resume() error {
	c, p := s.conn, s.request.paused
	s.request.paused = nil
	c.mu.Lock()
	s.recv.expansion = expansion{}
	unwanted := s.state.closed || s.response.ended
	if unwanted {
		s.releaseLongLocked()
	}
	c.mu.Unlock()
	if unwanted {
		s.request.partial.free()
		return nil
	}
	c.reader.requests = true
	st := s.expandMessage(p.size, p.rest)
	if st == nil && s.request.paused == nil {
		st = s.parseMessages(p.rest)
	}
	if st != nil {
		s.rejectRequest(st)
		return nil
	}
	return s.dataHandled(p.ended)
}

// resumeStreams resumes the streams that are ready for it.
func (c *conn) resumeStreams(streams []*stream) error {
	for _, s := range streams {
		if err := s.resume(); err != nil {
			return err
		}
	}
	return nil
}

// claimedSize returns the expanded size that a compressed message claims to have. A gzip message ends with its size
// (RFC 1952, section 2.3.1). That is only a first guess, because the message may have several members, or may lie.
func (s *Server) claimedSize(c encoding.Compressor, b []byte) int {
	const sizeBytes, maxRatio = 4, 1032 // DEFLATE cannot compress better than this
	if c.Name() != "gzip" || len(b) < sizeBytes {
		return min(len(b), s.cfg.MaxRecvBytes)
	}
	claimed := int64(binary.LittleEndian.Uint32(b[len(b)-sizeBytes:]))
	return int(min(claimed, maxRatio*int64(len(b)), int64(s.cfg.MaxRecvBytes)))
}

// decompress returns the message in a buffer from the pool. If the message is longer than size, both results are nil.
func (s *Server) decompress(c encoding.Compressor, b []byte, size int) (*[]byte, *status.Status) {
	if size > compressBytes { // large messages share a limited number of CPUs
		s.longCompressions <- struct{}{}
		defer func() { <-s.longCompressions }()
	}
	r, err := c.Decompress(bytes.NewReader(b))
	if err != nil {
		return nil, status.Newf(codes.Internal, "grpc: failed to decompress the message: %v", err)
	}
	if closer, ok := r.(io.Closer); ok {
		defer closer.Close()
	}
	buf := bufpool.Pool.Get(max(size, 1))
	filled := 0
	for err == nil && filled <= size {
		space := (*buf)[filled:size]
		if filled == size {
			space = make([]byte, 1) // to find out whether there is more
		}
		var n int
		n, err = r.Read(space)
		filled += n
	}
	if filled <= size && err == io.EOF {
		*buf = (*buf)[:filled]
		return buf, nil
	}
	bufpool.Pool.Put(buf)
	if filled > size {
		return nil, nil
	}
	return nil, status.Newf(codes.Internal, "grpc: failed to read decompressed data: %v", err)
}
