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

// partialMessage is a Length-Prefixed-Message that has not arrived completely.
type partialMessage struct {
	buf  *[]byte // pooled buffer with the prefix and content so far, or nil if nothing has arrived
	need int     // total length including the prefix, or 0 while the prefix is incomplete
}

func (p *partialMessage) len() int {
	if p.buf == nil {
		return 0
	}
	return len(*p.buf)
}

func (p *partialMessage) capacity() int {
	if p.buf == nil {
		return 0
	}
	return cap(*p.buf)
}

// add appends to the message. The buffer grows with what has arrived, not with the announced
// length.
func (p *partialMessage) add(b []byte) {
	const first = 1 << 10
	old := p.buf
	switch {
	case old == nil:
		p.buf = bufpool.Pool.Get(max(first, len(b)))
		*p.buf = (*p.buf)[:0]
	case len(*old)+len(b) > cap(*old):
		size := max(2*len(*old), len(*old)+len(b))
		if p.need > 0 {
			size = min(size, p.need)
		}
		p.buf = bufpool.Pool.Get(size)
		*p.buf = append((*p.buf)[:0], *old...)
		bufpool.Pool.Put(old)
	}
	*p.buf = append(*p.buf, b...)
}

// free releases the buffer.
func (p *partialMessage) free() {
	if p.buf != nil {
		bufpool.Pool.Put(p.buf)
	}
	*p = partialMessage{}
}

// parseMessages splits the content of DATA frames into messages and delivers them.
func (s *stream) parseMessages(b []byte) *status.Status {
	for len(b) > 0 {
		if s.request.partial.buf == nil && len(b) >= prefixBytes {
			n, st := s.conn.srv.messageLength(b)
			if st != nil {
				return st
			}
			if total := prefixBytes + n; len(b) >= total {
				if st := s.deliverMessage(b[0], b[prefixBytes:total]); st != nil {
					return st
				}
				b = b[total:]
				continue
			}
		}
		var st *status.Status
		b, st = s.collectMessage(b)
		if st != nil {
			return st
		}
	}
	return nil
}

// messageLength returns the length from a message prefix.
func (s *Server) messageLength(prefix []byte) (int, *status.Status) {
	n, limit := binary.BigEndian.Uint32(prefix[1:]), s.cfg.MaxRecvBytes
	if uint64(n) > uint64(limit) {
		return 0, status.Newf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)", n, limit)
	}
	return int(n), nil
}

// collectMessage adds to an incomplete message and returns the bytes that follow it.
func (s *stream) collectMessage(b []byte) (rest []byte, st *status.Status) {
	p := &s.request.partial
	if p.need == 0 {
		k := min(prefixBytes-p.len(), len(b))
		p.add(b[:k])
		b = b[k:]
		if p.len() < prefixBytes {
			return nil, nil
		}
		n, st := s.conn.srv.messageLength(*p.buf)
		if st != nil {
			return nil, st
		}
		p.need = prefixBytes + n
	}
	k := min(p.need-p.len(), len(b))
	p.add(b[:k])
	b = b[k:]
	if p.len() < p.need {
		return nil, nil
	}
	whole := *p
	*p = partialMessage{}
	m := *whole.buf
	st = s.deliverMessage(m[0], m[prefixBytes:])
	s.releaseBuffer(whole.buf)
	if _, ok := s.receiver.(*Call); !ok { // a Call keeps its reservation until it has a response
		s.conn.mu.Lock()
		paid := s.recv.long.paidBytes()
		s.releaseLongLocked()
		if paid > 0 { // an admitted message that waits for its handler is no reason to reset the stream
			s.setHeldLocked(min(paid, s.recv.unread))
		}
		s.conn.mu.Unlock()
	}
	return b, st
}

// deliverMessage decompresses one message if necessary and passes it to the receiver. The flag argument is
// gRPC's Compressed-Flag.
func (s *stream) deliverMessage(flag byte, b []byte) *status.Status {
	switch flag {
	case 0:
		return s.receiver.message(b)
	case 1:
		if s.compressor == nil {
			return status.New(codes.Internal, "grpc: compressed flag set with identity or empty encoding")
		}
		whole, st := s.conn.srv.decompress(s.compressor, b)
		if st == nil {
			st = s.receiver.message(*whole)
			s.releaseBuffer(whole)
		}
		return st
	}
	return status.Newf(codes.Internal, "grpc: received unexpected payload format %d", flag)
}

// decompress returns the message in a buffer from the pool. It stops at MaxRecvBytes, however
// much b expands to.
func (s *Server) decompress(c encoding.Compressor, b []byte) (*[]byte, *status.Status) {
	r, err := c.Decompress(bytes.NewReader(b))
	if err != nil {
		return nil, status.Newf(codes.Internal, "grpc: failed to decompress the message: %v", err)
	}
	if closer, ok := r.(io.Closer); ok {
		defer closer.Close()
	}
	limit := s.cfg.MaxRecvBytes
	var out partialMessage
	out.add(nil)
	var chunk [4 << 10]byte
	long, turns := false, s.longCompressions
	defer func() {
		if long {
			<-turns
		}
	}()
	for {
		if !long && out.len() > compressBytes { // the buffer is not charged yet, so only a few may be large at once
			long = true
			turns <- struct{}{}
		}
		n, err := r.Read(chunk[:])
		out.add(chunk[:n])
		if out.len() > limit {
			out.free()
			return nil, status.Newf(
				codes.ResourceExhausted,
				"grpc: received message after decompression larger than max %d",
				limit,
			)
		}
		if err == io.EOF {
			return out.buf, nil
		}
		if err != nil {
			out.free()
			return nil, status.Newf(codes.Internal, "grpc: failed to read decompressed data: %v", err)
		}
	}
}

// releaseBuffer frees the buffer of a delivered message. A Call keeps the buffer until its handler
// has run.
func (s *stream) releaseBuffer(buf *[]byte) {
	if call, ok := s.receiver.(*Call); ok && call.pooled == nil {
		call.pooled = buf
		return
	}
	bufpool.Pool.Put(buf)
}
