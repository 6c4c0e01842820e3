package grpcserver

import (
	"encoding/binary"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// response is the state of a response. It is guarded by conn.mu.
type response struct {
	header      metadata.MD
	trailer     metadata.MD
	status      *status.Status // nil means OK
	headersSent bool
	ended       bool // the response is complete, although some of its data may still be queued
	http        bool // plain HTTP, without a gRPC status
	headersOnly bool // the HEADERS frame had END_STREAM
}

// respondHeadersOnly sends a response of one HEADERS frame, which gRPC calls Trailers-Only. No
// stream was opened for the request.
func (c *conn) respondHeadersOnly(id uint32, subtype string, r *rejection, endStream bool) error {
	c.mu.Lock()
	b := appendHTTPStatus(c.mu.headers.begin(), r.httpStatus)
	b = c.mu.headers.appendStatus(c.mu.headers.appendContentType(b, subtype), r.status)
	c.mu.headers.end(b)
	c.mu.out.bytes = appendHeaders(c.mu.out.begin(c.srv), id, b, true)
	if !endStream {
		c.mu.out.bytes = appendReset(c.mu.out.bytes, id, http2.ErrCodeNo)
	}
	c.mu.streams.remember(id, endStream)
	c.mu.keepalive.dataSent = true
	c.wakeLocked()
	c.unlockAndNotify()
	return nil
}

// sendHeadersLocked sends the Response-Headers, once.
func (s *stream) sendHeadersLocked() {
	c := s.conn
	if s.response.headersSent {
		return
	}
	s.response.headersSent = true
	b := c.mu.headers.appendResponseHeaders(c.mu.headers.begin(), s.headers.subtype)
	if s.compressor != nil {
		b = appendField(b, "grpc-encoding", s.compressor.Name())
	}
	b = appendMetadata(b, s.response.header, "")
	s.writeHeadersLocked(b, false)
}

// writeMessageLocked puts a message into the output, or into the send queue if flow control
// requires it. The flag argument is gRPC's Compressed-Flag. The other arguments are as for sendLocked.
func (s *stream) writeMessageLocked(flag byte, data []byte, buf mem.Buffer) {
	c := s.conn
	o := &c.mu.out
	s.sendHeadersLocked()
	if s.state.closed {
		if buf != nil {
			buf.Free()
		}
		return
	}
	total := prefixBytes + len(data)
	if s.send.bytes == 0 && total <= o.send.available(s) && c.mayWriteDirectLocked(total) {
		o.send.consume(s, total)
		c.mu.keepalive.dataSent = true
		o.bytes = appendWhole(o.begin(c.srv), s.id, flag, data)
		if buf != nil {
			buf.Free()
		}
		return
	}
	g := segment{prefixLeft: prefixBytes, data: data, buf: buf}
	putPrefix(g.prefix[:], flag, len(data))
	if buf == nil {
		if last := s.send.lastWithCapacity(total); last != nil {
			last.data = append(append(last.data, g.prefix[:]...), data...)
			s.send.bytes += total
			c.addQueuedLocked(total)
			return
		}
		g.data = append([]byte(nil), data...)
	}
	s.queueLocked(g)
}

// writeBodyLocked is like writeMessageLocked, but for part of an HTTP body. It copies data.
func (s *stream) writeBodyLocked(data []byte) {
	c := s.conn
	o := &c.mu.out
	n := len(data)
	if s.send.bytes > 0 || n > o.send.available(s) || !c.mayWriteDirectLocked(n) {
		s.queueLocked(segment{data: append([]byte(nil), data...)})
		return
	}
	o.send.consume(s, n)
	c.mu.keepalive.dataSent = true
	for len(data) > 0 {
		k := min(len(data), maxFrameBytes)
		o.bytes = append(appendFrameHeader(o.begin(c.srv), k, http2.FrameData, 0, s.id), data[:k]...)
		data = data[k:]
	}
}

// appendWhole appends a complete message, encoded as DATA frames.
func appendWhole(out []byte, id uint32, flag byte, data []byte) []byte {
	first := min(len(data), maxFrameBytes-prefixBytes)
	out = appendFrameHeader(out, prefixBytes+first, http2.FrameData, 0, id)
	out = append(out, flag)
	out = binary.BigEndian.AppendUint32(out, uint32(len(data)))
	out = append(out, data[:first]...)
	for data = data[first:]; len(data) > 0; {
		n := min(len(data), maxFrameBytes)
		out = appendFrameHeader(out, n, http2.FrameData, 0, id)
		out = append(out, data[:n]...)
		data = data[n:]
	}
	return out
}

// endResponseLocked ends the response with the given status, after any queued data. A nil status means OK.
func (s *stream) endResponseLocked(st *status.Status) {
	if s.response.ended || s.state.closed {
		return
	}
	s.response.ended, s.response.status = true, st
	if s.send.bytes == 0 && s.send.uncompressed == nil {
		s.completeResponseLocked(s.response.headersOnly)
	}
}

// completeResponseLocked closes a stream whose data has been sent. It first writes the trailers, unless
// the written argument is true, which means that the last frame already had END_STREAM.
func (s *stream) completeResponseLocked(written bool) {
	c := s.conn
	if !written {
		s.writeTrailersLocked()
	}
	if s.state.closed {
		return
	}
	if !s.state.remoteClosed {
		c.mu.out.bytes = appendReset(c.mu.out.begin(c.srv), s.id, http2.ErrCodeNo)
	}
	if s.ctx != nil {
		s.notifyClosedLocked(nil)
	}
	s.removeLocked()
}

func (s *stream) writeTrailersLocked() {
	c := s.conn
	if s.response.http {
		if len(s.response.trailer) > 0 {
			s.writeHeadersLocked(appendFields(c.mu.headers.begin(), s.response.trailer), true)
			return
		}
		c.mu.out.bytes = appendFrameHeader(c.mu.out.begin(c.srv), 0, http2.FrameData, http2.FlagDataEndStream, s.id)
		return
	}
	if len(s.response.header) > 0 {
		s.sendHeadersLocked()
		if s.state.closed {
			return
		}
	}
	b := c.mu.headers.begin()
	if !s.response.headersSent {
		s.response.headersSent = true
		b = c.mu.headers.appendResponseHeaders(b, s.headers.subtype)
	}
	b = c.mu.headers.appendStatus(b, s.response.status)
	if len(s.response.trailer) > 0 {
		without := ""
		if s.response.status != nil && len(s.response.status.Proto().GetDetails()) > 0 {
			without = detailsKey
		}
		b = appendMetadata(b, s.response.trailer, without)
	}
	s.writeHeadersLocked(b, true)
}

// writeHeadersLocked writes a header block. It resets the stream if the block is longer than the
// client accepts.
func (s *stream) writeHeadersLocked(block []byte, end bool) {
	c := s.conn
	c.mu.headers.end(block)
	if n := c.mu.headers.maxListBytes; n > 0 && len(block) > int(n) {
		// The client counts 32 additional bytes per field, but this rough check is enough because grpc-go's
		// client has a limit of 16 MiB. The block is not sent, so the client's dynamic table will lack its
		// entries and can no longer be used.
		c.mu.headers.disable()
		s.resetLocked(http2.ErrCodeInternal, errCanceled)
		return
	}
	c.mu.keepalive.dataSent = true
	c.mu.out.bytes = appendHeaders(c.mu.out.begin(c.srv), s.id, block, end)
}
