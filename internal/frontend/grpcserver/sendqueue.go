package grpcserver

import (
	"encoding/binary"
	"io"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/mem"

	"keelson/internal/base/memory"
)

// sendQueue holds a stream's data that is waiting for flow control. It is guarded by conn.mu.
type sendQueue struct {
	// windowDelta is the difference between this stream's window and a new stream's.
	windowDelta  int
	segments     []segment
	bytes        int
	shared       int                // how much of the bytes field belongs to shared messages
	sent         int                // bytes that were sent from the first segment, which still holds their memory
	first        int32              // index of the first unsent segment
	blockedIndex int32              // position in connSend.blocked, counted from 1, or 0 if not blocked
	uncompressed *uncompressedQueue // nil if nothing is waiting for compression
	// list is the list that the stream is in, or nil if there is none.
	list           *streamList
	next, previous *stream
}

// segment is a message in the send queue of a stream, or a part of an HTTP body.
type segment struct {
	prefix     [prefixBytes]byte
	prefixLeft int // bytes of prefix that are not sent yet
	data       []byte
	buf        mem.Buffer        // owns the data slice; nil if the slice is ordinary memory
	shared     *io.LimitedReader // if not nil, supplies the content in place of data; see Replies.SendShared
}

const prefixBytes = 5 // Compressed-Flag and Message-Length

func (g *segment) len() int { return g.prefixLeft + len(g.data) + g.sharedLen() }

func (g *segment) sharedLen() int {
	if g.shared == nil {
		return 0
	}
	return int(g.shared.N)
}

func (g *segment) free() {
	if g.buf != nil {
		g.buf.Free()
	}
	*g = segment{}
}

// putPrefix writes the prefix of a message.
func putPrefix(p []byte, flag byte, length int) {
	p[0] = flag
	binary.BigEndian.PutUint32(p[1:], uint32(length))
}

// queueLocked appends a segment to the send queue.
func (s *stream) queueLocked(g segment) {
	c := s.conn
	s.send.segments = append(s.send.segments, g)
	s.send.bytes += g.len()
	s.send.shared += g.sharedLen()
	c.addQueuedLocked(g.len() - g.sharedLen())
	s.markReadyLocked()
}

// lastWithCapacity returns the last segment if n bytes may be appended to it, else nil. A segment of its
// own would take several times the memory of a short message.
func (q *sendQueue) lastWithCapacity(n int) *segment {
	if q.bytes == 0 || q.sent > 0 && int(q.first) == len(q.segments)-1 {
		return nil
	}
	if g := &q.segments[len(q.segments)-1]; g.buf == nil && g.shared == nil && len(g.data)+n <= 1<<10 {
		return g
	}
	return nil
}

// keptSegments is the largest capacity that an empty queue keeps, because nothing is charged for it.
const keptSegments = 8

// appendData appends one DATA frame with n bytes of the queue.
func (q *sendQueue) appendData(out []byte, id uint32, n int, endStream bool) []byte {
	var flags http2.Flags
	if endStream {
		flags = http2.FlagDataEndStream
	}
	out = appendFrameHeader(out, n, http2.FrameData, flags, id)
	for n > 0 {
		g := &q.segments[q.first]
		if g.prefixLeft > 0 {
			k := min(n, g.prefixLeft)
			from := prefixBytes - g.prefixLeft
			out = append(out, g.prefix[from:from+k]...)
			g.prefixLeft -= k
			n -= k
		}
		k := min(n, len(g.data))
		out = append(out, g.data[:k]...)
		g.data = g.data[k:]
		q.sent += k
		n -= k
		k = min(n, g.sharedLen())
		if k > 0 {
			out = append(out, make([]byte, k)...)
			_, _ = io.ReadFull(g.shared, out[len(out)-k:]) // it reads from memory
			q.shared -= k
			n -= k
		}
		if g.len() == 0 {
			g.free()
			q.first++
			q.sent = 0
		}
	}
	if first := int(q.first); first == len(q.segments) {
		q.segments, q.first = q.segments[:0], 0
		if cap(q.segments) > keptSegments {
			q.segments = nil
		}
	} else if first > 32 && first > len(q.segments)/2 {
		rest := copy(q.segments, q.segments[first:])
		clear(q.segments[rest:])
		q.segments, q.first = q.segments[:rest], 0
	}
	return out
}

// free releases the queued data.
func (q *sendQueue) free() {
	q.bytes, q.shared, q.sent = 0, 0, 0
	if len(q.segments) > 0 {
		for i := int(q.first); i < len(q.segments); i++ {
			q.segments[i].free()
		}
		q.segments, q.first = nil, 0
	}
}

// uncompressedQueue holds a stream's messages that are waiting to be compressed.
type uncompressedQueue struct {
	messages []segment
	bytes    int // also counts the message that is being compressed
	// bypassBytes counts messages that already have their prefix. They wait for their turn, and are sent
	// as they are.
	bypassBytes int
}

// dropUncompressedLocked drops the uncompressed messages of a closed stream. Its compressor removes
// the queue.
func (s *stream) dropUncompressedLocked() {
	c := s.conn
	u := s.send.uncompressed
	if u == nil {
		return
	}
	for i := range u.messages {
		u.messages[i].free()
	}
	u.messages = nil
	c.addQueuedLocked(-u.bytes)
	u.bytes, u.bypassBytes = 0, 0
}

// queuedBytes counts the bytes that wait for flow control or compression.
func (s *stream) queuedBytes() int {
	if s.send.uncompressed == nil {
		return s.send.bytes
	}
	return s.send.bytes + s.send.uncompressed.bytes + s.send.uncompressed.bypassBytes
}

// sendWaiters holds the callback and the sender that are waiting for the send queue to drain. It is guarded by
// conn.mu.
type sendWaiters struct {
	drainLimit int
	onDrain    func()        // called when no more than drainLimit bytes are queued
	sender     chan struct{} // closed to make a blocked sender check the queue again
}

// wakeSender makes a blocking sender check again.
func (w *sendWaiters) wakeSender() {
	if w.sender != nil {
		close(w.sender)
		w.sender = nil
	}
}

// notifyDrainedLocked wakes the waiters if the send queue is short enough.
func (s *stream) notifyDrainedLocked() {
	c := s.conn
	if s.waiting.onDrain != nil && s.queuedBytes() <= s.waiting.drainLimit {
		c.mu.notify.calls = append(c.mu.notify.calls, s.waiting.onDrain)
		s.waiting.onDrain = nil
	}
	if s.queuedBytes() == 0 {
		s.progress.since = 0
	}
	if s.queuedBytes() <= sendAheadBytes {
		s.waiting.wakeSender()
	}
}

// sendAheadBytes is how much a blocking sender may queue before it waits.
const sendAheadBytes = 64 << 10

// awaitQueueSpace blocks until the stream's queue is short enough to accept more data.
func (s *stream) awaitQueueSpace() error {
	return s.awaitQueue(func() bool {
		return s.queuedBytes() == 0 || s.queuedBytes() <= sendAheadBytes && s.conn.memory.Pressure() == memory.None
	})
}

// awaitQueue blocks until the holds function returns true. That function is called with mu held, each time
// the queue becomes short.
func (s *stream) awaitQueue(holds func() bool) error {
	c := s.conn
	for {
		c.mu.Lock()
		switch {
		case s.state.closed:
			c.mu.Unlock()
			return s.closedError()
		case holds():
			c.mu.Unlock()
			return nil
		}
		if s.waiting.sender == nil {
			s.waiting.sender = make(chan struct{})
		}
		wait := s.waiting.sender
		c.mu.Unlock()
		<-wait // closed at the latest when the stream is closed
	}
}
