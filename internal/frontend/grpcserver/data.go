package grpcserver

import (
	"golang.org/x/net/http2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// dataFrame handles a DATA frame. It applies flow control first, and then processes the content.
func (c *conn) dataFrame(h frameHeader, payload []byte) error {
	if h.stream == 0 {
		return protocolError("DATA without a stream")
	}
	data, err := h.unpad(payload)
	if err != nil {
		return err
	}
	r := &c.reader
	r.window -= h.length
	if r.window < 0 {
		return connError{http2.ErrCodeFlowControl, "more data than the connection's window"}
	}
	c.updateConnWindow()
	end := h.has(http2.FlagDataEndStream)
	c.mu.Lock()
	s, idle := c.mu.streams.open[h.stream], h.stream > c.mu.streams.last
	var code http2.ErrCode
	switch {
	case s == nil && idle:
		c.mu.Unlock()
		return protocolError("DATA of an idle stream")
	case s == nil && !c.mu.streams.recentlyClosed(h.stream).remoteClosed:
		c.mu.Unlock() // the response was complete when the client sent the frame
		return nil
	case s == nil || s.state.remoteClosed:
		code = http2.ErrCodeStreamClosed
	case !s.mayReceiveLocked(h.length):
		code = http2.ErrCodeFlowControl
	}
	if code != 0 {
		c.mu.Unlock()
		return c.resetStream(h.stream, code)
	}
	s.recv.window -= h.length
	s.recv.missing = max(0, s.recv.missing-len(data)) // other goroutines compare it with the window
	s.state.remoteClosed = end
	s.progress.bytes += int64(len(data))
	responseEnded := s.response.ended
	c.mu.Unlock()
	return c.handleData(s, data, end, responseEnded)
}

// handleData passes the content of a DATA frame to the receiver of the stream.
func (c *conn) handleData(s *stream, data []byte, end, responseEnded bool) error {
	s.request.received += int64(len(data))
	if n := s.headers.contentLength; n >= 0 && (s.request.received > n || end && s.request.received < n) {
		return c.resetStream(s.id, http2.ErrCodeProtocol)
	}
	if responseEnded { // the response is already complete, so the data is not needed
		return nil
	}
	c.reader.requests = true
	if body, ok := s.receiver.(*httpCall); ok {
		body.receiveBody(data)
	} else if st := s.parseMessages(data); st != nil {
		s.rejectRequest(st)
		return nil
	}
	if err := s.dataHandled(end); err != nil || end || len(data) > 0 {
		return err
	}
	return c.countEmptyFrame()
}

// dataHandled is called after the receiver was given all that it can have so far. The end argument says whether
// END_STREAM has arrived. If so, the caller must not use the stream afterwards.
func (s *stream) dataHandled(end bool) error {
	if p := s.request.paused; p != nil {
		p.ended = end
	} else if end {
		if _, isCall := s.receiver.(*Call); !isCall {
			s.updateWindow() // charges the last frame, which may wait for the handler
		}
		return s.conn.endOfRequest(s)
	}
	s.receiver.retain()
	s.updateWindow()
	return nil
}

// endOfRequest handles END_STREAM. The caller must not use the stream afterwards, because its Call
// may be back in the pool.
func (c *conn) endOfRequest(s *stream) error {
	if n := s.headers.contentLength; n >= 0 && s.request.received < n {
		return c.resetStream(s.id, http2.ErrCodeProtocol)
	}
	if p := s.request.paused; p != nil { // the request ended with trailers
		p.ended = true
		return nil
	}
	var st *status.Status
	if s.request.partial.need > 0 || s.request.partial.len() > 0 {
		st = status.New(codes.Internal, "unexpected EOF")
	} else {
		st = s.receiver.halfClosed()
	}
	if st != nil {
		s.rejectRequest(st)
	}
	return nil
}

// updateWindow accounts for the request bytes that a stream holds, and sends WINDOW_UPDATE if the
// client may send more.
func (s *stream) updateWindow() {
	c := s.conn
	p := &s.request.partial
	held, missing := p.capacity()+s.request.paused.capacity(), max(0, p.need-p.len())
	if call, ok := s.receiver.(*Call); ok && call.hasMsg {
		held += cap(*call.pooled) // the message is complete, but END_STREAM has not arrived
	}
	c.mu.Lock()
	defer c.unlockAndNotify()
	if s.state.closed {
		return
	}
	s.recv.length, s.recv.missing = p.need, missing
	open := s.holdLocked(held + s.recv.unread)
	if !open {
		return
	}
	s.updateWindowLocked(missing)
	if c.mu.throttle.waiting > 0 { // further requests would only fill their windows and wait too
		c.throttleLocked()
	}
}

// rejectRequest ends a request with an error status.
func (s *stream) rejectRequest(st *status.Status) {
	c := s.conn
	s.request.partial.free()
	c.mu.Lock()
	if !s.response.ended && !s.state.closed {
		s.notifyClosedLocked(st.Err())
	}
	if _, isCall := s.receiver.(*Call); !isCall || s.state.pending {
		s.releaseLongLocked()
	}
	s.endResponseLocked(st)
	c.wakeLocked()
	c.unlockAndNotify()
}
