package grpcserver

import (
	"context"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"keelson/internal/base/memory"
)

// StreamHandler receives the events of a Stream. Its methods are called one at a time and must not
// block. Message and HalfClosed run on the reader goroutine. Done runs on the goroutine that closes
// the stream, which may be the caller of Finish. So Finish must not be called with a lock held that
// Done takes.
type StreamHandler interface {
	// Message is called with each message from the client. The bytes are valid only until Message returns.
	Message(b []byte)
	// HalfClosed is called when the client has finished sending messages.
	HalfClosed()
	// Done is called exactly once, after all other methods. The error is nil after Finish, context.Canceled if the
	// client or its connection ended the stream, and context.DeadlineExceeded if the stream's deadline passed.
	Done(err error)
}

// Stream is one inline stream. Its methods may be called from any goroutine and do not block. On a
// closed stream they do nothing or return an error.
type Stream struct {
	stream
	// handler is set by the reader goroutine when the stream opens.
	handler StreamHandler

	// Guarded by conn.mu.

	// inHandler is set while the reader goroutine runs a method of the handler. If the stream ends
	// during that time, the reader goroutine calls Done afterwards.
	inHandler  bool
	ended      bool
	endErr     error
	doneCalled bool // Done was called, or the stream never had a handler
}

// newInlineStream returns a stream with inHandler set, because it may end before it has a handler.
func newInlineStream() *Stream { return &Stream{inHandler: true} }

// start opens the stream and sets its handler.
func (s *Stream) start() {
	c := s.conn
	h, err := s.headers.target.open(s)
	if err != nil {
		c.mu.Lock()
		s.ended, s.doneCalled = true, true
		s.inHandler = false
		s.endResponseLocked(statusOf(err))
		c.unlockAndNotify()
		return
	}
	s.handler = h
	s.leaveHandler()
}

// enterHandler is called before each method of the handler. It returns false if the stream has ended,
// in which case the method must not be called.
func (s *Stream) enterHandler() bool {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	s.inHandler = !s.ended
	return s.inHandler
}

// leaveHandler is called after each method of the handler. It calls Done if the stream ended meanwhile.
func (s *Stream) leaveHandler() {
	c := s.conn
	c.mu.Lock()
	s.inHandler = false
	callDone := s.ended && !s.doneCalled
	s.doneCalled = s.doneCalled || callDone
	err := s.endErr
	c.unlockAndNotify()
	if callDone {
		s.handler.Done(err)
	}
}

// message implements messageReceiver.
func (s *Stream) message(b []byte) *status.Status {
	if s.enterHandler() {
		s.handler.Message(b)
		s.leaveHandler()
	}
	return nil
}

func (s *Stream) retain() {}

// halfClosed implements messageReceiver.
func (s *Stream) halfClosed() *status.Status {
	if s.enterHandler() {
		s.handler.HalfClosed()
		s.leaveHandler()
	}
	return nil
}

// closed implements messageReceiver.
func (s *Stream) closed(err error) {
	c := s.conn
	c.mu.Lock()
	if s.ended {
		c.mu.Unlock()
		return
	}
	s.ended, s.endErr = true, err
	callDone := !s.inHandler
	s.doneCalled = callDone
	c.mu.Unlock()
	if callDone {
		s.handler.Done(err)
	}
}

// Method returns the full method name, "/package.Service/Method".
func (s *Stream) Method() string { return s.headers.target.name }

// Metadata returns the first value for a key, which must be lowercase.
func (s *Stream) Metadata(key string) (string, bool) { return s.headers.metadataValue(key) }

// AllMetadata returns the metadata of the request.
func (s *Stream) AllMetadata() metadata.MD { return s.headers.metadata() }

// Context returns the stream's context, which carries the metadata, peer and deadline. It is done when the
// stream ends.
func (s *Stream) Context() context.Context { return s.stream.context() }

// Peer describes the client's end of the connection.
func (s *Stream) Peer() *peer.Peer { return &s.conn.peer }

// Account returns the connection's traffic account; see Config.Account.
func (s *Stream) Account() Account { return s.conn.account }

// SendHeader sends the response headers immediately. Otherwise they are sent with the first message, but some
// clients block until the headers arrive.
func (s *Stream) SendHeader(md metadata.MD) error {
	if err := validMetadata(md); err != nil {
		return err
	}
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	if s.state.closed || s.response.ended || s.response.headersSent {
		return errHeadersSent
	}
	s.response.header = metadata.Join(s.response.header, md)
	s.sendHeadersLocked()
	c.wakeLocked()
	return nil
}

// Send queues a copy of a message and wakes the connection. The handler must limit the queue; see Queued.
func (s *Stream) Send(b []byte) error { return s.sendMessage(nil, b) }

func (s *Stream) sendMessage(r *Replies, b []byte) error {
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	if !s.maySendLocked() {
		return errStreamClosed
	}
	s.sendLocked(b, nil)
	c.wakeOrGatherLocked(r)
	return nil
}

// maySendLocked reports whether the stream accepts another message.
func (s *Stream) maySendLocked() bool { return !s.state.closed && !s.response.ended }

// Reset ends the stream at once and drops its queued messages. The code is INTERNAL_ERROR, after
// which clientv3 opens another stream.
func (s *Stream) Reset() {
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	s.resetLocked(http2.ErrCodeInternal, errCanceled)
}

// Throttle stops or resumes granting flow-control window to the client. A handler with a backlog uses
// it to slow the client down. Messages that fit into the window already granted still arrive, unless
// they are compressed.
func (s *Stream) Throttle(on bool) {
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	s.recv.throttled = on
	s.updateWindowLocked(s.recv.missing)
}

// Queued returns how many bytes are waiting for flow control or compression. A handler that sends an
// unbounded amount must pause at some limit, and use OnDrain to continue.
func (s *Stream) Queued() int {
	s.conn.mu.Lock()
	defer s.conn.mu.Unlock()
	return s.queuedBytes()
}

// KeepWindow exempts the stream from the small window of a connection that is short of memory. It is for
// small, urgent messages that the handler does not keep.
func (s *Stream) KeepWindow() { s.keepWindow() }

// KeepWindow is like Stream.KeepWindow, given the context of a registered method. It does nothing for other contexts.
func KeepWindow(ctx context.Context) {
	if t, ok := grpc.ServerTransportStreamFromContext(ctx).(transportStream); ok {
		t.s.keepWindow()
	}
}

func (s *stream) keepWindow() {
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	s.recv.keepWindow = true
	s.updateWindowLocked(s.recv.missing)
}

// IsBacklogged reports whether the connection has much output waiting for the client, or is short of memory. If so,
// a handler should queue one message at a time. It takes no lock unless memory is short.
func (s *Stream) IsBacklogged() bool {
	return s.conn.backlogged.Load() || s.conn.memory.Pressure() != memory.None
}

// OnDrain arranges for f to be called once, when Queued is at most limit. The function may run on any
// goroutine, even before OnDrain returns, and must not block. A second call to OnDrain replaces the first.
// The callback is canceled when the stream ends.
func (s *Stream) OnDrain(limit int, f func()) {
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	if s.state.closed {
		return
	}
	s.waiting.drainLimit, s.waiting.onDrain = limit, f
	s.notifyDrainedLocked()
}

// Finish ends the stream with the status of err, after the queued messages. If a large part of a shared
// message is still queued, Finish resets the stream instead, because nothing would limit those bytes after Done.
func (s *Stream) Finish(err error) { s.finish(nil, err) }

func (s *Stream) finish(r *Replies, err error) {
	c := s.conn
	c.mu.Lock()
	if u := s.send.uncompressed; s.send.shared > sendAheadBytes || u != nil && u.bypassBytes > sendAheadBytes {
		s.resetLocked(http2.ErrCodeInternal, errCanceled)
	}
	s.endResponseLocked(statusOf(err))
	c.wakeOrGatherLocked(r)
	c.unlockAndNotify()
	s.closed(nil)
}
