package grpcserver

import (
	"context"
	"errors"

	"golang.org/x/net/http2"

	"keelson/internal/base/memory"
)

// rejectStream resets a stream that was not opened.
func (c *conn) rejectStream(id uint32, code http2.ErrCode) error {
	c.sendReset(id, code)
	return c.countReset()
}

func (c *conn) sendReset(id uint32, code http2.ErrCode) {
	c.mu.Lock()
	defer c.unlockAndNotify()
	c.mu.out.bytes = appendReset(c.mu.out.begin(c.srv), id, code)
	c.wakeLocked()
}

// resetStream resets a stream, open or not, because of a stream error (RFC 9113, section 5.4.2).
func (c *conn) resetStream(id uint32, code http2.ErrCode) error {
	c.mu.Lock()
	s, idle := c.mu.streams.open[id], id > c.mu.streams.last
	if s != nil {
		s.abortLocked(errCanceled)
	}
	c.mu.out.bytes = appendReset(c.mu.out.begin(c.srv), id, code)
	c.wakeLocked()
	c.unlockAndNotify()
	if idle { // an idle stream cannot be reset
		return connError{code, "a bad frame of an idle stream"}
	}
	return c.countReset()
}

// resetLocked resets an open stream. err is passed to abortLocked.
func (s *stream) resetLocked(code http2.ErrCode, err error) {
	c := s.conn
	if s.state.closed {
		return
	}
	id := s.id
	s.abortLocked(err)
	c.mu.out.bytes = appendReset(c.mu.out.begin(c.srv), id, code)
	c.wakeLocked()
}

// fail ends the connection because of a connection error (RFC 9113, section 5.4.1). The GOAWAY frame
// carries the reason. Further input is discarded until the client closes the connection.
func (c *conn) fail(err error) {
	var ce connError
	if !errors.As(err, &ce) {
		ce = connError{http2.ErrCodeInternal, err.Error()}
	}
	c.mu.Lock()
	last := c.mu.streams.last
	c.mu.out.bytes = appendGoAway(c.mu.out.begin(c.srv), last, ce.code, ce.reason)
	c.mu.drain.closing = true
	c.unlockAndNotify()
	c.abortStreams(context.Canceled)
}

// abortStreams closes all streams. No new streams are opened afterward.
func (c *conn) abortStreams(err error) {
	c.mu.Lock()
	c.mu.closed = true
	for _, s := range c.mu.streams.open {
		s.abortLocked(err)
	}
	c.mu.out.written.Broadcast()
	c.unlockAndNotify()
}

// abortLocked closes a stream before its response is complete. The stream's context and receiver are
// given err as the reason.
func (s *stream) abortLocked(err error) {
	if s.state.closed {
		return
	}
	s.err = err
	if !s.response.ended || s.ctx != nil {
		s.notifyClosedLocked(err)
	}
	s.removeLocked()
}

// notifyClosedLocked adds a notification for the receiver of a closed stream.
func (s *stream) notifyClosedLocked(err error) {
	c := s.conn
	if call, ok := s.receiver.(*Call); ok {
		call.refs++
	}
	c.mu.notify.closed = append(c.mu.notify.closed, closedNotice{s, err})
}

// removeLocked closes a stream and releases what it holds.
func (s *stream) removeLocked() {
	c := s.conn
	s.state.closed = true
	delete(c.mu.streams.open, s.id)
	c.memory.Add(memory.Requests, -s.fixedCost())
	s.headers.openStreams--
	if s.state.pending {
		c.mu.calls.pending--
	}
	if s.state.unread {
		c.mu.calls.unread--
	}
	s.leaveList()
	if s.send.blockedIndex > 0 {
		c.mu.out.send.blocked.remove(s)
	}
	if s.timer.index > 0 {
		c.mu.timers.remove(s)
	}
	s.dropChunkLocked()
	c.mu.streams.remember(s.id, s.state.remoteClosed)
	if _, isCall := s.receiver.(*Call); !isCall || s.state.pending { // a handler keeps the memory until it responds
		s.releaseLongLocked()
	}
	s.setHeldLocked(0)
	c.addQueuedLocked(s.send.shared - s.send.bytes)
	c.memory.Add(memory.Responses, -s.send.sent)
	s.send.free()
	s.dropUncompressedLocked()
	s.waiting.onDrain = nil
	s.waiting.wakeSender()
	if call, ok := s.receiver.(*Call); ok && call.responded {
		c.releaseCallLocked(call)
	}
	c.closeIfDrainedLocked()
}
