package grpcserver

import (
	"encoding/binary"

	"google.golang.org/grpc/codes"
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
	if p := s.request.paused; p != nil {
		p.rest = append(p.rest, b...)
		return nil
	}
	for len(b) > 0 && s.request.paused == nil {
		if s.request.partial.buf == nil && len(b) >= prefixBytes && b[0] == 0 {
			n, st := s.conn.srv.messageLength(b)
			if st != nil {
				return st
			}
			if total := prefixBytes + n; len(b) >= total {
				if st := s.receiver.message(b[prefixBytes:total]); st != nil {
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
	return b, s.deliverMessage(b)
}

// deliverMessage passes the complete message in s.request.partial to the receiver, unless it pauses the stream. The
// rest argument is what follows the message.
func (s *stream) deliverMessage(rest []byte) *status.Status {
	buf := s.request.partial.buf
	flag, content := (*buf)[0], (*buf)[prefixBytes:] // the flag is gRPC's Compressed-Flag
	switch {
	case flag > 1:
		return status.Newf(codes.Internal, "grpc: received unexpected payload format %d", flag)
	case flag == 1 && s.compressor == nil:
		return status.New(codes.Internal, "grpc: compressed flag set with identity or empty encoding")
	case flag == 1:
		return s.expandMessage(s.conn.srv.claimedSize(s.compressor, content), rest)
	}
	s.request.partial = partialMessage{}
	st := s.receiver.message(content)
	s.releaseBuffer(buf)
	s.messageDelivered()
	return st
}

// messageDelivered releases the reservation of a stream's message. A Call keeps it until the Call has a response.
func (s *stream) messageDelivered() {
	if _, ok := s.receiver.(*Call); ok {
		return
	}
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	paid := s.recv.long.paidBytes()
	s.releaseLongLocked()
	if paid > 0 { // an admitted message that waits for its handler is no reason to reset the stream
		s.setHeldLocked(min(paid, s.recv.unread))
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
