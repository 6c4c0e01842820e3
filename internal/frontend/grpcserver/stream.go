package grpcserver

import (
	"context"
	"errors"
	"maps"
	"time"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"

	"keelson/internal/base/memory"
)

// stream is one HTTP/2 stream (RFC 9113, section 5). Call, Stream, registered calls and HTTP
// requests embed it. It is in its connection's table from its request headers until the last
// frame of the response is in the output, or until it is reset.
type stream struct {
	// Set once.
	conn     *conn
	id       uint32
	state    streamState // guarded by conn.mu
	headers  *requestHeaders
	receiver messageReceiver
	// compressor is used for messages in both directions. It is nil if the client does not use compression.
	compressor encoding.Compressor

	request requestData // owned by the reader goroutine

	// All fields below are guarded by conn.mu.

	ctx      *callContext // created on first use
	err      error        // why the stream was aborted, or nil if it was not
	timer    streamTimer
	recv     streamRecv
	response response
	send     sendQueue
	waiting  sendWaiters
	chunks   chunkWindow
	progress progress
	charged  int // memory for the running handler; see tryStartLocked
}

// streamState is the stream's state as defined in RFC 9113, section 5.1. The zero value is "open".
type streamState struct {
	remoteClosed bool // "half-closed (remote)": the client sends no more frames
	closed       bool // the stream has left the table, and nothing more is sent
	pending      bool // the stream is a unary call or an HTTP request whose handler has not started
	awaitsMemory bool // the stream is a complete call that is deferred once it has its reservation
	unread       bool // the stream is a call whose response waits for the client
	readOnly     bool // see Call.SetReadOnly
	prepaid      bool // see SetPrepaid
}

// requestData is how much of a request has arrived.
type requestData struct {
	opened   instant // when its headers arrived
	received int64   // bytes of DATA, without padding
	partial  partialMessage
	paused   *pausedRequest // nil unless the partial message is complete and waits to be expanded
}

// messageReceiver handles the request of a stream. All methods except the closed method run on the reader
// goroutine. No method is called with mu held.
type messageReceiver interface {
	// message is called with each message. The bytes are valid until the method returns. If END_STREAM is in the
	// same frame, they are valid until halfClosed returns.
	message(b []byte) *status.Status
	// retain is called before the memory of the last message is reused, if that happens before the
	// request has ended.
	retain()
	// halfClosed is called when the client has sent the whole request.
	halfClosed() *status.Status
	// closed is called when the stream is closed, with a nil error if the response was complete. Only the
	// first call has an effect.
	closed(err error)
}

// errCanceled is the error of calls that the client has canceled.
var errCanceled = context.Canceled

// errStreamClosed is the error for sending on a closed stream.
var errStreamClosed = errors.New("grpcserver: the stream is closed")

// streamTable holds the open streams of a connection. It is guarded by conn.mu.
type streamTable struct {
	open map[uint32]*stream
	last uint32 // the highest stream identifier that the client used
	// grown is the most streams beyond smallTable that have been open since the table last shrank.
	grown    int
	shrinkAt instant // when to check whether the table can shrink, or 0 if it is small
	// recent lists recently closed streams. A frame for one of these streams is an error only if
	// the client had already ended the stream.
	recent     [16]closedStream
	recentNext int
}

// smallTable is how many streams a connection's table may have held without a charge.
const smallTable = 64

// growTableLocked charges for the stream that was just added to the table, if the table has never been so large.
func (c *conn) growTableLocked() {
	t := &c.mu.streams
	if len(t.open) <= smallTable+t.grown {
		return
	}
	t.grown++
	c.memory.Add(memory.Connections, slotBytes)
	if t.shrinkAt == 0 {
		t.shrinkAt = instant(c.lastRead.Load()) + shrinkAfter
		c.armLocked(t.shrinkAt)
	}
}

// shrinkTableLocked replaces the map and the heaps of streams if they are mostly empty, because they never shrink.
func (c *conn) shrinkTableLocked(now instant) {
	t := &c.mu.streams
	if grown := max(0, len(t.open)-smallTable); grown <= t.grown/4 {
		open := make(map[uint32]*stream, len(t.open))
		maps.Copy(open, t.open)
		c.memory.Add(memory.Connections, (grown-t.grown)*slotBytes)
		t.open, t.grown = open, grown
		for _, h := range []*streamHeap{&c.mu.timers, &c.mu.out.send.blocked} {
			h.streams = append([]*stream(nil), h.streams...)
		}
	}
	t.shrinkAt = 0
	if t.grown > 0 && !c.mu.closed {
		t.shrinkAt = now + shrinkAfter
	}
}

// closedStream is an entry of streamTable.recent. The zero value is empty.
type closedStream struct {
	id           uint32
	remoteClosed bool
}

// remember records that a stream was closed.
func (t *streamTable) remember(id uint32, remoteClosed bool) {
	t.recent[t.recentNext%len(t.recent)] = closedStream{id, remoteClosed}
	t.recentNext++
}

// recentlyClosed returns the entry for the stream with the given ID, or the zero value if there is none.
func (t *streamTable) recentlyClosed(id uint32) closedStream {
	for _, r := range t.recent {
		if r.id == id {
			return r
		}
	}
	return closedStream{}
}

// addStream adds a new stream to the table.
func (c *conn) addStream(s *stream, id uint32, h *requestHeaders, endStream bool) {
	s.conn, s.id, s.headers = c, id, h
	s.state.remoteClosed, s.request.opened = endStream, instant(c.lastRead.Load())
	c.reader.requests = true
	var deadline instant
	if h.hasTimeout {
		const farAway = instant(1000 * time.Hour)
		deadline = instant(c.lastRead.Load()) + min(instant(h.timeout), farAway)
	}
	c.mu.Lock()
	c.mu.streams.open[id] = s
	c.growTableLocked()
	s.recv.window = c.mu.throttle.window
	if s.state.pending {
		c.mu.calls.pending++
	}
	h.openStreams++
	c.memory.Add(memory.Requests, s.fixedCost())
	c.extendStreamLimitLocked()
	s.timer.deadline = deadline
	if deadline != 0 {
		s.setTimerLocked()
	}
	c.mu.Unlock()
}

// fixedCost returns the memory of an open stream. Streams that share a cached header list pay for it once: the first
// to open is charged, and the last to close gets the refund.
func (s *stream) fixedCost() int {
	cost := streamBytes
	if s.headers.openStreams == 1 {
		cost += s.headers.listBytes
	}
	if s.response.http { // an http.Request has its own copy of the headers
		cost += httpRequestBytes + s.headers.listBytes
	}
	return cost
}

// context returns the stream's context, creating it on first use.
func (s *stream) context() context.Context {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.ctx == nil {
		s.contextLocked()
		s.ctx.headers = s.headers
		s.headers.contextUsed = !s.headers.cached
	}
	return s.ctx
}

// contextLocked creates a context without metadata.
func (s *stream) contextLocked() context.Context {
	c := s.conn
	s.ctx = &callContext{values: c.ctx}
	if s.timer.deadline != 0 {
		s.ctx.deadline = c.srv.time.start.Add(time.Duration(s.timer.deadline))
	}
	switch {
	case s.err != nil:
		s.ctx.end(s.err)
	case s.state.closed:
		s.ctx.end(errCanceled)
	}
	return s.ctx
}

// closedError is the status for sending on a closed stream.
func (s *stream) closedError() error {
	c := s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.err != nil {
		return status.FromContextError(s.err).Err()
	}
	return status.FromContextError(errCanceled).Err()
}
