package grpcserver

import (
	"errors"
	"io"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/mem"

	"keelson/internal/base/bufpool"
)

// A message from a Source is sent in chunks by the goroutine of its handler:
//
//	window granted -> chunk read from the Source into DATA frames -> written to the socket -> ...
//
// Each byte is copied once and written while it is still in the CPU cache, and no other goroutine
// has to be woken. If another goroutine is writing at that moment, it writes the chunk as well. A
// message has one chunk at a time and a connection has only a few, so the memory for large responses
// does not depend on their number or length.
//
// A short response is read in full and queued like any other message. Its bytes are charged
// before it is read. If there is no memory for them, the short response is sent in chunks too.
//
// The Source may hold resources, so a client that grants no window must not keep the Source open for long.
// After slowAfter without window, a short remainder of the message is read as a whole and queued like
// any message if there is memory for it, and the Source is closed. A stream with a longer remainder is
// reset after stalledAfter, but only if it may keep obsolete files on disk (Config.SourcesPinFiles).
const (
	// shortBytes is the longest response that is read as a whole at once.
	shortBytes = 128 << 10
	// restBytes is the longest remainder that is read as a whole after slowAfter.
	restBytes = 1 << 20
	slowAfter = instant(100 * time.Millisecond)
	// stalledAfter is how long a client may take to grant window for a chunk.
	stalledAfter = instant(time.Minute)
)

// Source produces a message. Its methods are called from one goroutine. Read behaves as in io.Reader.
type Source interface {
	Read(dst []byte) (int, error)
	// Close is called once, after the last Read.
	Close()
}

// PacedSource is a Source that takes turns on the CPUs with other sources.
type PacedSource interface {
	// AwaitTurn is called before a chunk is read, and the returned done function is called afterward. The server
	// never waits for the client between the two calls. If AwaitTurn has to wait, it first calls beforeWait once.
	AwaitTurn(bytes int, beforeWait func()) (done func())
}

// ReplyFrom responds with a message of size bytes that src produces while it is sent. The whole
// message is never in memory, unless it is short or compressed. ReplyFrom blocks until the last
// bytes are written or queued, or the call has ended, so it should be called from Call.Go. It closes src
// before it returns. It calls onStart before it sends the first bytes.
//
// If ReplyFrom returns an error, the error came from src and nothing was sent, so the call still needs a
// response. If src fails later, or ends early, ReplyFrom resets the stream with INTERNAL_ERROR, because the
// client already knows the length of the message. While sources pin files, if a client grants less than a chunk of
// window in a minute, its stream is reset with ENHANCE_YOUR_CALM, which the client sees as RESOURCE_EXHAUSTED.
func (c *Call) ReplyFrom(size int, src Source, onStart func()) error {
	sent, err := c.sendFrom(size, src, onStart, func() { c.respondLocked(nil) })
	switch {
	case err == nil:
		return nil
	case !sent && !errors.Is(err, errStreamClosed):
		return err
	case !sent:
		onStart()
	}
	cn := c.conn
	cn.mu.Lock()
	if !errors.Is(err, errStreamClosed) {
		c.resetLocked(http2.ErrCodeInternal, errCanceled)
	}
	c.respondLocked(nil)
	cn.unlockAndNotify()
	return nil
}

// SendFrom is like SendMsg, for a message of the given size that src produces while it is being sent. It closes
// src before it returns. An error from src is returned unchanged. If part of the message was already sent when
// the error occurred, the stream is reset.
func (ss *serverStream) SendFrom(size int, src Source) error {
	s := ss.s
	sent, err := s.sendFrom(size, src, nil, nil)
	switch {
	case err == nil || !sent && !errors.Is(err, errStreamClosed):
		return err
	case errors.Is(err, errStreamClosed):
		return s.closedError()
	}
	c := s.conn
	c.mu.Lock()
	s.resetLocked(http2.ErrCodeInternal, errCanceled)
	c.unlockAndNotify()
	return err
}

// sourceSender sends one message from a Source. Only the handler's goroutine uses it.
type sourceSender struct {
	s         *stream
	src       Source // nil once closed
	prefixBuf [prefixBytes]byte
	// prefix is the part of prefixBuf that is not sent yet.
	prefix   []byte
	left     int  // bytes that are not sent yet, including the prefix
	started  bool // the client may have received part of the message
	p        chunk
	turnDone func() // returned by AwaitTurn; nil if the sender does not hold a turn

	granted int     // window that the client has granted; reset to 0 when it adds up to a whole chunk
	waited  instant // time spent waiting for that window
}

// sendFrom sends a message of the given size and closes src. It calls onStart before it sends the first
// bytes. It calls the end function, with mu held, after the last bytes are written or queued. Both functions
// may be nil. It returns errStreamClosed if the stream was closed; any other error comes from src. The sent
// result reports whether the client may have received part of the message.
func (s *stream) sendFrom(size int, src Source, onStart, end func()) (sent bool, err error) {
	if s.compressor != nil {
		isEmpty := func() bool { return s.queuedBytes() == 0 && s.send.uncompressed == nil }
		if end == nil && s.awaitQueue(isEmpty) != nil {
			src.Close()
			return false, errStreamClosed
		}
		if held := s.conn.reserveCompression(size); held > 0 {
			return s.sendCompressedFrom(size, src, held, onStart, end)
		}
	}
	m := &sourceSender{s: s, src: src, left: prefixBytes + size}
	putPrefix(m.prefixBuf[:], 0, size)
	m.prefix = m.prefixBuf[:]
	defer m.close()
	if end != nil && m.left <= shortBytes && m.reserveRest() {
		err := m.sendRest(onStart, end)
		return m.started, err
	}
	for m.left > 0 {
		n, st := m.grantInTurn()
		switch st {
		case grantClosed:
			return m.started, errStreamClosed
		case grantStalled:
			err := m.sendRest(onStart, end)
			return m.started, err
		}
		if err := m.sendChunk(n, onStart, end); err != nil {
			return m.started, err
		}
	}
	return true, nil
}

// reserveRest counts the rest of the message as queued if there is memory for it.
func (m *sourceSender) reserveRest() bool {
	c := m.s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	return !m.s.state.closed && c.tryQueueLocked(m.left)
}

func (m *sourceSender) endTurn() {
	if m.turnDone != nil {
		m.turnDone()
		m.turnDone = nil
	}
}

func (m *sourceSender) close() {
	m.endTurn()
	if m.src != nil {
		m.src.Close()
		m.src = nil
	}
}

// grantResult is the result of waiting for window.
type grantResult int

const (
	grantOK      grantResult = iota
	grantStalled             // the client granted no window for too long, so the remainder is read in full
	grantClosed
)

// grantInTurn waits for window and for the turn of a PacedSource. It holds neither while it waits for the
// other. If the window is gone after waiting for the turn, the chunk is read without holding a turn.
func (m *sourceSender) grantInTurn() (int, grantResult) {
	n, st := m.grant()
	paced, ok := m.src.(PacedSource)
	if !ok || st != grantOK {
		return n, st
	}
	returned := false
	m.turnDone = paced.AwaitTurn(n, func() {
		returned = true
		c := m.s.conn
		c.mu.Lock()
		m.s.returnWindowLocked(n)
		c.unlockAndNotify()
	})
	if returned {
		return m.grant()
	}
	return n, st
}

// grant waits for window for the next chunk. It ends the turn before it waits.
func (m *sourceSender) grant() (n int, st grantResult) {
	s := m.s
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	if !s.state.closed {
		s.sendHeadersLocked()
	}
	if !s.tryGrantLocked(min(m.left, chunkBytes)) {
		if m.turnDone != nil {
			c.unlockAndNotify()
			m.endTurn()
			c.mu.Lock()
		}
		began := c.srv.time.now()
		m.awaitWindowUnlocking(began + stalledAfter - m.waited)
		m.waited += c.srv.time.now() - began
	}
	n, s.chunks.granted, s.chunks.wanted = s.chunks.granted, 0, 0
	switch {
	case s.state.closed:
		s.returnWindowLocked(n)
		return 0, grantClosed
	case n == 0:
		s.leaveList()
		s.markReadyLocked() // it may have queued data
		return 0, grantStalled
	}
	m.granted += n
	if m.granted >= chunkBytes {
		m.granted, m.waited = 0, 0
	}
	return n, grantOK
}

// awaitWindowUnlocking waits until the stream has window or is closed. It also returns if the
// client is slow and the remainder of the message is short, after counting the remainder as queued.
// The stream is reset at resetAt.
func (m *sourceSender) awaitWindowUnlocking(resetAt instant) {
	s := m.s
	c := s.conn
	if !s.state.closed {
		s.requestWindowLocked(min(m.left, chunkBytes))
	}
	for s.chunks.granted == 0 && !s.state.closed {
		if s.timer.stalled {
			if m.left <= restBytes && c.tryQueueLocked(m.left) {
				return
			}
			s.setStallTimerLocked(resetAt, true)
		}
		s.waiting.sender = make(chan struct{})
		wait := s.waiting.sender
		c.unlockAndNotify()
		<-wait // closed at the latest when the stream is closed
		c.mu.Lock()
	}
}

// requestWindowLocked queues a stream that waits for window.
func (s *stream) requestWindowLocked(want int) {
	c := s.conn
	s.chunks.wanted = want
	s.setStallTimerLocked(c.srv.time.now()+slowAfter, false)
	s.markReadyLocked()
	if s.send.list != nil || len(c.mu.out.bytes) > 0 { // the output may hold the stream's response headers
		c.wakeLocked()
	}
}

// setStallTimerLocked sets the time at which a stream has waited too long for window. If the resets argument is
// true, the stream is reset at that time. Otherwise the goroutine that sends the message is woken.
func (s *stream) setStallTimerLocked(at instant, resets bool) {
	s.timer.stalled, s.timer.stallAt, s.timer.stallResets = false, at, resets
	s.setTimerLocked()
}

// sendChunk reads n bytes and sends them.
func (m *sourceSender) sendChunk(n int, onStart, end func()) error {
	c := m.s.conn
	var frames []byte
	switch {
	case n <= maxFrameBytes: // very many streams may have little window each
		frames = make([]byte, 0, frameHeaderBytes+n)
	case n < chunkBytes/2: // only the window is charged, so the buffer must not be much larger
		buf := bufpool.Pool.Get(n + (n/maxFrameBytes+1)*frameHeaderBytes)
		defer bufpool.Pool.Put(buf)
		frames = (*buf)[:0]
	default:
		buf := c.srv.getChunk()
		defer c.srv.putChunk(buf)
		frames = (*buf)[:0]
	}
	frames, err := m.readFrames(frames, n)
	m.endTurn()
	if err != nil {
		c.mu.Lock()
		m.s.returnWindowLocked(n)
		c.unlockAndNotify()
		return err
	}
	m.start(onStart)
	if m.left > 0 {
		end = nil
	}
	m.p = chunk{stream: m.s, frames: frames, window: n}
	if !c.writeChunk(&m.p, end) {
		return errStreamClosed
	}
	return nil
}

func (m *sourceSender) start(onStart func()) {
	if !m.started && onStart != nil {
		onStart()
	}
	m.started = true
}

// readFrames reads n bytes of the message into DATA frames.
func (m *sourceSender) readFrames(dst []byte, n int) ([]byte, error) {
	m.left -= n
	for n > 0 {
		k := min(n, maxFrameBytes)
		dst = appendFrameHeader(dst, k, http2.FrameData, 0, m.s.id)
		at := len(dst)
		dst = dst[:at+k]
		head := copy(dst[at:], m.prefix)
		m.prefix = m.prefix[head:]
		if _, err := io.ReadFull(m.src, dst[at+head:]); err != nil {
			return dst, err
		}
		n -= k
	}
	return dst, nil
}

// sendRest reads the remainder of the message, closes the Source and queues the remainder. Those bytes
// have already been counted with addQueuedLocked.
func (m *sourceSender) sendRest(onStart, end func()) error {
	s := m.s
	pool := bufpool.Pool
	data := pool.Get(m.left - len(m.prefix))
	buf := mem.NewBuffer(data, pool)
	_, err := io.ReadFull(m.src, *data)
	if err == nil {
		m.close()
		m.start(onStart)
		if end == nil {
			_ = s.awaitQueueSpace() // an error shows in state.closed below
		}
	}
	c := s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	c.addQueuedLocked(-m.left)
	if err == nil && s.state.closed {
		err = errStreamClosed
	}
	if err != nil {
		buf.Free()
		return err
	}
	if len(m.prefix) == prefixBytes {
		s.writeMessageLocked(0, *data, buf)
	} else {
		s.queueLocked(segment{prefix: m.prefixBuf, prefixLeft: len(m.prefix), data: *data, buf: buf})
	}
	if end != nil {
		end()
	}
	c.wakeLocked()
	return nil
}

// writeChunk writes a chunk and waits until it is written. The end function, if not nil, is called with mu
// held and ends the response. writeChunk returns true if the stream was still open, or if the end function was
// called.
func (c *conn) writeChunk(p *chunk, end func()) bool {
	c.mu.Lock()
	defer c.unlockAndNotify()
	s, o := p.stream, &c.mu.out
	switch {
	case s.state.closed || o.failed:
		s.returnWindowLocked(p.window)
		return false
	case o.send.windowOf(s) < 0:
		c.requeueChunkLocked(p)
		if end != nil {
			end()
		}
		c.wakeLocked()
		return true
	case o.writing:
		return c.awaitWriterUnlocking(p, end)
	}
	c.scheduleLocked() // other streams send in turn
	if end != nil {
		// The order is: earlier output, the chunk, the end of the response.
		before, buf := o.take()
		end()
		p.frames = append(p.frames, o.bytes...)
		o.release(c.srv)
		o.bytes, o.buf = before, buf
	}
	o.chunks.pending = append(o.chunks.pending, p)
	c.writeUnlocking()
	if c.mayWriteLocked() {
		c.wakeLocked()
	}
	return end != nil || p.written && !s.state.closed // after end() is called, s may be back in the pool
}

// awaitWriterUnlocking hands a chunk to the goroutine that is currently writing, and waits until the chunk is
// written or dropped.
func (c *conn) awaitWriterUnlocking(p *chunk, end func()) bool {
	s := p.stream
	p.done = make(chan struct{})
	s.chunks.pending = p
	c.mu.out.chunks.pending = append(c.mu.out.chunks.pending, p)
	c.unlockAndNotify()
	<-p.done // closed at the latest when the stream is closed
	c.mu.Lock()
	if s.state.closed || !p.written {
		return false
	}
	if end != nil {
		end()
		c.wakeLocked()
	}
	return true
}

// requeueChunkLocked moves a chunk to its stream's send queue. It is used when SETTINGS has reduced the
// window, so that the chunk must not be sent yet.
func (c *conn) requeueChunkLocked(p *chunk) {
	p.stream.returnWindowLocked(p.window)
	data := make([]byte, 0, p.window)
	for rest := p.frames; len(rest) > 0; {
		n := frameHeaderBytes + parseFrameHeader(rest).length
		data = append(data, rest[frameHeaderBytes:n]...)
		rest = rest[n:]
	}
	p.stream.queueLocked(segment{data: data})
}
