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
	case h.length > s.recv.window:
		code = http2.ErrCodeFlowControl
	}
	if code != 0 {
		c.mu.Unlock()
		return c.resetStream(h.stream, code)
	}
	s.recv.window -= h.length
	s.state.remoteClosed = end
	if end && s.recv.held+s.recv.admitted > 0 {
		c.requestEndedLocked(s)
	}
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
		c.rejectRequest(s, st)
		return nil
	}
	if end {
		return c.endOfRequest(s)
	}
	s.receiver.retain()
	c.updateWindow(s)
	if len(data) == 0 {
		return c.countEmptyFrame()
	}
	return nil
}

// endOfRequest handles END_STREAM. The caller must not use the stream afterwards, because its Call
// may be back in the pool.
func (c *conn) endOfRequest(s *stream) error {
	if n := s.headers.contentLength; n >= 0 && s.request.received < n {
		return c.resetStream(s.id, http2.ErrCodeProtocol)
	}
	var st *status.Status
	if s.request.partial.need > 0 || s.request.partial.len() > 0 {
		st = status.New(codes.Internal, "unexpected EOF")
	} else {
		st = s.receiver.halfClosed()
	}
	if st != nil {
		c.rejectRequest(s, st)
	}
	return nil
}

// updateWindow accounts for the request bytes that a stream holds, and sends WINDOW_UPDATE if the
// client may send more.
func (c *conn) updateWindow(s *stream) {
	held, missing := s.request.partial.len(), max(0, s.request.partial.need-s.request.partial.len())
	if call, ok := s.receiver.(*Call); ok {
		held += len(call.msg) // the message is complete, but END_STREAM has not arrived
	}
	c.mu.Lock()
	if s.state.closed {
		c.unlockAndNotify()
		return
	}
	c.setHeldLocked(s, held+s.recv.unread)
	var exceeded *status.Status
	if s.recv.held > 0 {
		exceeded = c.bufferedFullLocked()
	}
	c.updateWindowLocked(s, missing)
	c.resumeMessagesLocked()
	c.unlockAndNotify()
	if exceeded != nil {
		c.rejectUnfinished(s, exceeded)
	}
}

// rejectUnfinished ends a request that would exceed the limits for incomplete requests.
func (c *conn) rejectUnfinished(s *stream, st *status.Status) {
	if !s.response.http {
		c.rejectRequest(s, st)
		return
	}
	c.mu.Lock()
	c.resetLocked(s, http2.ErrCodeEnhanceYourCalm, errCanceled) // the response may have started
	c.unlockAndNotify()
}

// rejectRequest ends a request with an error status.
func (c *conn) rejectRequest(s *stream, st *status.Status) {
	s.request.partial.free()
	c.mu.Lock()
	if !s.response.ended && !s.state.closed {
		c.notifyClosedLocked(s, st.Err())
	}
	c.endResponseLocked(s, st)
	c.wakeLocked()
	c.unlockAndNotify()
}
