package grpcserver

import (
	"io"

	"go.uber.org/zap"
	"golang.org/x/net/http2"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	"keelson/internal/base/memory"
)

// Messages are compressed in the background, on the Server's workers, because a single goroutine
// responds to the calls of many clients and must not wait:
//
//	message --> uncompressedQueue --> compressor --> output or send queue
//
// Only one compressor works on a stream at a time, so its messages stay in order. Waiting messages count
// as queued, so a backlog defers new calls just as a client that does not read would.

// maxCompressors limits the concurrent compressors per connection.
const maxCompressors = 4

// sendLocked sends a message, compressed if the client uses compression and there is memory for it. If buf is nil,
// sendLocked copies data. Otherwise data is the content of buf, and sendLocked takes over the reference to buf.
func (s *stream) sendLocked(data []byte, buf mem.Buffer) {
	c := s.conn
	if s.send.uncompressed != nil || s.compressor != nil && len(data) > 0 && c.memory.Pressure() == memory.None {
		if buf == nil {
			data = append([]byte(nil), data...)
		}
		s.compressLocked(segment{data: data, buf: buf})
		return
	}
	s.writeMessageLocked(0, data, buf)
}

// sendSharedLocked queues a message from Replies.SendShared. The compressed form is not shared, so if
// there is no memory for it, the message is sent uncompressed, which every client accepts.
func (s *stream) sendSharedLocked(size int, content io.Reader) {
	c := s.conn
	s.sendHeadersLocked()
	if s.state.closed {
		return
	}
	g := segment{shared: &io.LimitedReader{R: content, N: int64(size)}}
	if s.compressor != nil && c.tryQueueLocked(size) {
		c.addQueuedLocked(-size) // compressLocked counts it again
		s.compressLocked(g)
		return
	}
	g.prefixLeft = prefixBytes
	putPrefix(g.prefix[:], 0, size)
	if u := s.send.uncompressed; u != nil {
		u.messages = append(u.messages, g)
		u.bypassBytes += g.len()
		return
	}
	s.queueLocked(g)
}

// compressQueue holds the streams that need a compressor. It is guarded by conn.mu.
type compressQueue struct {
	streams []*stream // streams that have messages to compress
	workers int       // running compressors
}

// compressLocked queues a message, which has no length prefix yet, for a compressor.
func (s *stream) compressLocked(g segment) {
	c := s.conn
	if s.send.uncompressed == nil {
		s.send.uncompressed = new(uncompressedQueue)
		if call, ok := s.receiver.(*Call); ok {
			call.refs++ // for the compressor
		}
		c.mu.compress.streams = append(c.mu.compress.streams, s)
		if c.mu.compress.workers < maxCompressors {
			c.mu.compress.workers++
			c.memory.Add(memory.Responses, compressorBytes)
			c.srv.workers.run(c.compressQueued)
		}
	}
	s.send.uncompressed.messages = append(s.send.uncompressed.messages, g)
	s.send.uncompressed.bytes += g.len()
	c.addQueuedLocked(g.len())
}

// compressQueued runs one compressor. It returns when the queue is empty.
func (c *conn) compressQueued() {
	q := &c.mu.compress
	c.mu.Lock()
	for len(q.streams) > 0 {
		s := q.streams[0]
		q.streams[0] = nil
		q.streams = q.streams[1:]
		if u := s.send.uncompressed; len(u.messages) > 0 {
			g := u.messages[0]
			u.messages[0] = segment{}
			u.messages = u.messages[1:]
			if g.prefixLeft > 0 {
				u.bypassBytes -= g.len()
				s.queueLocked(g)
				c.wakeLocked()
			} else {
				s.compressUnlocking(g)
			}
		}
		if len(s.send.uncompressed.messages) > 0 {
			q.streams = append(q.streams, s)
			continue
		}
		s.send.uncompressed = nil
		if s.response.ended && !s.state.closed && s.send.bytes == 0 {
			s.completeResponseLocked(false)
		}
		s.notifyDrainedLocked()
		c.wakeLocked()
		if call, ok := s.receiver.(*Call); ok {
			c.releaseCallLocked(call)
		}
	}
	q.streams = nil
	q.workers--
	c.memory.Add(memory.Responses, -compressorBytes)
	c.unlockAndNotify()
}

// compressUnlocking compresses a message and sends it.
func (s *stream) compressUnlocking(g segment) {
	c := s.conn
	c.unlockAndNotify()
	var p *compressedMessage
	var err error
	size, rest := g.len(), g.data
	if g.shared != nil {
		p, err = compressFrom(s, size, g.shared)
	} else {
		p, err = s.conn.srv.compress(s.compressor, size, func(n int) (b []byte, _ error) {
			b, rest = rest[:n], rest[n:]
			return b, nil
		})
	}
	g.free()
	c.mu.Lock()
	switch {
	case s.state.closed:
		return // dropUncompressedLocked has subtracted size
	case err != nil:
		c.srv.cfg.Logger.Error("failed to compress a response", zap.String("encoding", s.compressor.Name()), zap.Error(err))
		s.resetLocked(http2.ErrCodeInternal, errCanceled)
		return
	}
	s.send.uncompressed.bytes -= size
	c.addQueuedLocked(-size)
	s.queueCompressedLocked(p)
	c.wakeLocked()
}

// queueCompressedLocked is like writeMessageLocked, but for a compressed message.
func (s *stream) queueCompressedLocked(p *compressedMessage) {
	if len(p.parts) == 1 {
		s.writeMessageLocked(p.flag, p.parts[0], mem.SliceBuffer(p.parts[0]))
		return
	}
	s.sendHeadersLocked()
	if s.state.closed {
		return
	}
	for i, part := range p.parts {
		g := segment{data: part}
		if i == 0 {
			g.prefixLeft = prefixBytes
			putPrefix(g.prefix[:], p.flag, p.bytes)
		}
		s.queueLocked(g)
	}
}

// compressedMessage is the content of a message as it is sent. It implements io.Writer for the
// compressor.
type compressedMessage struct {
	flag  byte
	parts [][]byte
	bytes int
}

const (
	// compressBytes is how much is compressed at a time, which takes a few milliseconds.
	compressBytes = 128 << 10
	// The result is stored in parts, because a single growing buffer would be copied repeatedly, and a
	// large copy can prolong the garbage collector's stop-the-world pause.
	firstPartBytes, maxPartBytes = 4 << 10, 256 << 10
)

// Write implements io.Writer.
func (p *compressedMessage) Write(b []byte) (int, error) {
	n := len(b)
	for len(b) > 0 {
		last := len(p.parts) - 1
		if last < 0 || len(p.parts[last]) == cap(p.parts[last]) {
			p.parts = append(p.parts, make([]byte, 0, min(max(p.bytes, firstPartBytes), maxPartBytes)))
			last++
		}
		part := p.parts[last]
		k := min(len(b), cap(part)-len(part))
		p.parts[last] = append(part, b[:k]...)
		p.bytes += k
		b = b[k:]
	}
	return n, nil
}

// compress compresses a message of the given size. Each call to next(n) returns n more bytes of the message.
// Large messages share a limited number of CPUs. An empty message is not compressed.
func (s *Server) compress(c encoding.Compressor, size int, next func(int) ([]byte, error)) (*compressedMessage, error) {
	p := new(compressedMessage)
	if size == 0 {
		p.parts = [][]byte{nil}
		return p, nil
	}
	p.flag = 1
	w, err := c.Compress(p)
	if err != nil {
		return nil, err
	}
	long := size > compressBytes
	for size > 0 {
		b, err := next(min(size, compressBytes))
		if err != nil {
			return nil, err
		}
		size -= len(b)
		if long {
			s.longCompressions <- struct{}{}
		}
		_, err = w.Write(b)
		if long {
			<-s.longCompressions
		}
		if err != nil {
			return nil, err
		}
	}
	return p, w.Close()
}

// reserveCompression reserves memory to compress a message from a Source. The length precedes the
// content, so the whole compressed message is held before the first byte is sent. It returns 0 if
// there is no memory for that. Then the message is sent uncompressed, which every client accepts.
func (c *conn) reserveCompression(size int) (held int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	held = size + compressorBytes
	if size == 0 || !c.tryQueueLocked(held) {
		return 0
	}
	return held
}

// sendCompressedFrom is like sendFrom, but compresses the message. The held argument is the number of bytes
// that reserveCompression reserved.
func (s *stream) sendCompressedFrom(size int, src Source, held int, onStart, end func()) (sent bool, err error) {
	c := s.conn
	p, err := compressFrom(s, size, src)
	src.Close()
	if err == nil && onStart != nil {
		onStart()
	}
	c.mu.Lock()
	defer c.unlockAndNotify()
	c.addQueuedLocked(-held)
	if err != nil {
		c.resumeCallsLocked()
		return false, err
	}
	if !s.state.closed {
		s.queueCompressedLocked(p)
	}
	if s.state.closed {
		return true, errStreamClosed
	}
	if end != nil {
		end()
	}
	c.wakeLocked()
	return true, nil
}

// compressFrom compresses the message that it reads from src.
func compressFrom(s *stream, size int, src io.Reader) (*compressedMessage, error) {
	c := s.conn
	buf := c.srv.getChunk()
	defer c.srv.putChunk(buf)
	return c.srv.compress(s.compressor, size, func(n int) ([]byte, error) {
		c.mu.Lock()
		closed := s.state.closed
		c.mu.Unlock()
		if closed {
			return nil, errStreamClosed
		}
		b := (*buf)[:n]
		_, err := io.ReadFull(src, b)
		return b, err
	})
}
