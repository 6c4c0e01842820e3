package grpcserver

import (
	"time"

	"keelson/internal/base/memory"
	"keelson/internal/base/socket"
)

// writeLoop is the writer goroutine. It writes when it is woken, until the connection has ended.
func (c *conn) writeLoop() {
	for {
		select {
		case <-c.wake:
		case <-c.done:
			return
		}
		c.mu.Lock()
		c.mu.out.woken = false
		for c.mayWriteLocked() {
			c.writeUnlocking()
		}
		c.unlockAndNotify()
	}
}

// flush writes the output after the reader has handled a batch of frames. It leaves large outputs
// to the writer goroutine, because the write may block.
func (c *conn) flush() {
	c.mu.Lock()
	o := &c.mu.out
	o.batch = false
	if c.mayWriteLocked() {
		switch n := len(o.bytes); {
		case n > inlineWriteBytes || len(o.chunks.pending) > 0 || o.unsent:
		case c.writer == nil || n == 0:
			c.writeUnlocking()
		default:
			c.writeNonblockingUnlocking()
		}
		if c.mayWriteLocked() {
			c.wakeLocked()
		}
	}
	c.unlockAndNotify()
}

// tryWriteUnlocking writes up to limit bytes without blocking. It does nothing if another goroutine
// is writing or has been woken to write. It reports whether no output is left. If some is, the caller must
// wake the writer goroutine.
func (c *conn) tryWriteUnlocking(limit int) (done bool) {
	o := &c.mu.out
	if c.writer == nil || o.woken || o.batch || o.unsent {
		return false
	}
	if !c.mayWriteLocked() {
		return true
	}
	if len(o.bytes) == 0 || len(o.bytes) > limit {
		return false
	}
	c.writeNonblockingUnlocking()
	return !c.mayWriteLocked()
}

// awaitWritten blocks the reader while too much output waits for the client.
func (c *conn) awaitWritten() {
	c.mu.Lock()
	for len(c.mu.out.bytes) >= pauseReadBytes && !c.mu.closed && !c.mu.out.failed {
		c.mu.out.written.Wait()
	}
	c.unlockAndNotify()
}

// mayWriteLocked moves as much data to the output as flow control allows. It reports whether there is
// something to write and no other goroutine is writing.
func (c *conn) mayWriteLocked() bool {
	o := &c.mu.out
	if o.writing || o.failed {
		return false
	}
	c.scheduleLocked()
	if o.isPending() {
		return true
	}
	return c.mu.drain.closing && !c.mu.drain.closed
}

// writeUnlocking writes the output. It may block.
func (c *conn) writeUnlocking() {
	o := &c.mu.out
	if !o.isPending() { // only closing the connection is left
		c.mu.drain.writtenLocked(c)
		c.unlockAndNotify()
		c.closeWrite()
		c.mu.Lock()
		return
	}
	o.countWrite(c.srv)
	b, buf := o.take()
	chunks := o.chunks.take()
	unsent := o.unsent
	o.writing, o.unsent = true, false
	o.inWrite += len(b)
	if c.tls != nil { // the writer holds one encrypted piece at a time
		o.inWrite += min(len(b)+len(chunks)*socket.PieceBytes, socket.PieceBytes)
	}
	c.chargeOutputLocked()
	var err error
	if len(b) > 0 || unsent {
		err = c.writeBytesUnlocking(b)
	}
	if buf != nil {
		c.srv.putBuffer(b, buf)
	}
	for _, p := range chunks {
		if err == nil {
			c.mu.keepalive.dataSent = true
			c.srv.piecesSent.Add(1)
			err = c.writeBytesUnlocking(p.frames)
		}
		c.chunkWrittenLocked(p, err == nil)
	}
	o.writing, o.failed, o.writeAt, o.inWrite = false, err != nil, 0, 0
	c.chargeOutputLocked()
	if len(o.bytes) == 0 && !o.hasReady() {
		o.progress.since = 0
	}
	if len(o.bytes) < pauseReadBytes || o.failed {
		o.written.Broadcast()
	}
}

// writeTimeoutBytes is how many bytes a client must read per KeepAliveTimeout while sources pin
// files. Larger writes may take proportionally longer.
const writeTimeoutBytes = 128 << 10

// writeBytesUnlocking makes one write call.
func (c *conn) writeBytesUnlocking(b []byte) error {
	o := &c.mu.out
	const longest = instant(1000 * time.Hour) // avoids an overflow below
	timeout := instant(c.srv.cfg.KeepAliveTimeout)
	o.writeAt = c.srv.time.now() + min(timeout, longest)*instant(len(b)/writeTimeoutBytes)
	c.armLocked(o.writeAt + timeout)
	c.unlockAndNotify()
	var err error
	if c.writer != nil {
		err = c.writer.Write(b)
	} else {
		_, err = c.nc.Write(b)
	}
	c.srv.cfg.Observer.BytesWritten(len(b))
	if err != nil {
		c.closeSocket() // the reader sees the error
	}
	c.mu.Lock()
	o.progress.bytes += int64(len(b))
	return err
}

// writeNonblockingUnlocking writes the output without blocking. What the socket does not accept stays in conn.writer
// until the next blocking write.
func (c *conn) writeNonblockingUnlocking() {
	o := &c.mu.out
	o.countWrite(c.srv)
	b, buf := o.take()
	o.writing = true
	c.unlockAndNotify()
	sent := c.writer.TryWrite(b)
	c.srv.cfg.Observer.BytesWritten(len(b))
	c.mu.Lock()
	o.writing, o.unsent = false, !sent
	o.progress.bytes += int64(len(b))
	if !sent {
		o.inWrite = len(b)
	}
	c.chargeOutputLocked()
	c.srv.putBuffer(b, buf)
}

// scheduleLocked moves queued data to the output, as far as flow control allows. Streams take
// turns, with one frame each, until there is enough for one write. Streams with a Source get window
// for a chunk.
func (c *conn) scheduleLocked() {
	o := &c.mu.out
	for o.send.ready.first != nil && o.send.window > 0 && len(o.bytes) < fillBytes {
		s := o.send.ready.first
		s.leaveList()
		if s.send.bytes == 0 {
			o.chunks.ready.push(s)
			continue
		}
		n := min(maxFrameBytes, s.send.bytes, o.send.available(s))
		if n <= 0 { // SETTINGS has reduced the window
			s.markReadyLocked()
			continue
		}
		o.send.consume(s, n)
		c.srv.piecesSent.Add(1)
		shared, sent := s.send.shared, s.send.sent
		s.send.bytes -= n
		c.mu.keepalive.dataSent = true
		endStream := s.send.bytes == 0 && s.response.ended && s.response.http && len(s.response.trailer) == 0
		o.bytes = s.send.appendData(o.begin(c.srv), s.id, n, endStream)
		more := shared - s.send.shared - n
		c.countQueuedLocked(more)
		c.memory.Add(memory.Responses, more+s.send.sent-sent)
		if s.send.bytes > 0 || s.chunks.wanted > 0 {
			s.markReadyLocked()
		} else if s.response.ended && s.send.uncompressed == nil {
			s.completeResponseLocked(endStream)
		}
		s.notifyDrainedLocked()
	}
	for o.chunks.ready.first != nil && o.send.window > 0 && c.mayGrantLocked() {
		s := o.chunks.ready.first
		s.leaveList()
		s.grantLocked(s.chunks.wanted)
	}
	c.resumeCallsLocked()
}
