package grpcserver

import (
	"context"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"
)

// newStream opens a stream for a request whose headers have arrived, or rejects it.
func (c *conn) newStream(id uint32, h *requestHeaders, endStream bool) error {
	cfg := &c.srv.cfg
	c.identify(h)
	c.mu.Lock()
	open, full := len(c.mu.streams.open), c.mustRefuseLocked(h)
	closing := c.mu.closed || c.mu.drain.closing || c.mu.drain.finalSent && id > c.mu.drain.last
	c.mu.Unlock()
	http := (!h.grpc || cfg.OnlyHTTP) && cfg.HTTP != nil
	switch {
	case closing:
		return nil
	case h.malformed != "":
		return c.rejectStream(id, http2.ErrCodeProtocol)
	case h.tooLarge:
		return c.rejectStream(id, http2.ErrCodeFrameSize)
	case h.rejection != nil && !http:
		return c.respondHeadersOnly(id, h.subtype, h.rejection, endStream)
	case open >= cfg.Limits.MaxStreams:
		return c.rejectStream(id, http2.ErrCodeRefusedStream)
	case full: // the client may not have seen the limit yet, so this does not count as a flood
		c.sendReset(id, http2.ErrCodeRefusedStream)
		return nil
	case h.contentLength > 0 && endStream:
		return c.rejectStream(id, http2.ErrCodeProtocol)
	case http:
		return c.openHTTP(id, h, endStream)
	case h.hasTimeout && h.timeout <= 0:
		return c.respondHeadersOnly(
			id,
			h.subtype,
			&rejection{200, status.New(codes.DeadlineExceeded, context.DeadlineExceeded.Error())},
			endStream,
		)
	case h.target == nil:
		return c.respondHeadersOnly(id, h.subtype, &rejection{200, c.srv.methods.unknown(h.path)}, endStream)
	}
	var compressor encoding.Compressor
	if h.encoding != "" && h.encoding != encoding.Identity {
		compressor = encoding.GetCompressor(h.encoding)
		if compressor == nil {
			return c.respondHeadersOnly(id, h.subtype, &rejection{200, status.Newf(codes.Unimplemented,
				"grpc: Decompressor is not installed for grpc-encoding %q", h.encoding)}, endStream)
		}
	}
	s := c.srv.streamFor(h.target)
	s.compressor = compressor
	c.addStream(s, id, h, endStream)
	if starter, ok := s.receiver.(interface{ start() }); ok {
		starter.start()
	}
	if endStream {
		return c.endOfRequest(s)
	}
	return nil
}

// streamFor creates a stream of the type that handles the given method.
func (s *Server) streamFor(t *target) *stream {
	switch {
	case t.single:
		call := s.newCall()
		call.receiver, call.state.pending = call, true
		return &call.stream
	case t.open != nil:
		inline := newInlineStream()
		inline.receiver = inline
		return &inline.stream
	}
	r := new(registeredStream)
	r.receiver = r
	return &r.stream
}
