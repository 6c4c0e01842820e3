package lean

import (
	"encoding/binary"
	"errors"
	"time"
)

// Stream is one call. The exported fields are for the caller.
type Stream struct {
	Client int
	Kind   int
	Begin  time.Time

	c       *Conn
	id      uint32
	handler Handler
	skip    bool // message bodies are discarded

	window  int64
	pending []byte // data waiting for the flow control windows to open
	endNext bool   // whether the pending data ends the request
	queued  bool   // whether the stream is in c.waiting

	received int // bytes received since the stream's last window update
	head     [5]byte
	headLen  int
	need     int    // missing bytes of the current message
	part     []byte // received part of a message that spans several frames
	messages int
	bytes    int // total size of the messages
}

// Messages returns how many complete messages have arrived.
func (s *Stream) Messages() int { return s.messages }

// Bytes returns the total length of the complete messages that have arrived.
func (s *Stream) Bytes() int { return s.bytes }

// Open starts a call. If skip is set, the bodies of the call's response messages are discarded.
func (c *Conn) Open(m Method, h Handler, skip bool) *Stream {
	var s *Stream
	if n := len(c.free); n > 0 {
		s, c.free = c.free[n-1], c.free[:n-1]
	} else {
		s = &Stream{c: c}
	}
	*s = Stream{
		c:       c,
		id:      c.nextID,
		handler: h,
		skip:    skip,
		window:  c.streamWindow,
		pending: s.pending[:0],
		part:    s.part[:0],
	}
	c.nextID += 2
	c.streams[s.id] = s
	block := c.headers.block(m)
	c.out = append(appendFrameHead(c.out, len(block), frameHeaders, flagEndHeaders, s.id), block...)
	return s
}

// Send queues a message, which a later Flush or Step writes. Set the end argument for the last message of the
// request.
func (s *Stream) Send(msg []byte, end bool) {
	c, n := s.c, 5+len(msg)
	if n <= maxFrame && int64(n) <= min(s.window, c.window) && len(s.pending) == 0 {
		flags := byte(0)
		if end {
			flags = flagEndStream
		}
		c.out = appendFrameHead(c.out, n, frameData, flags, s.id)
		c.out = append(appendMessageHead(c.out, len(msg)), msg...)
		s.window -= int64(n)
		c.window -= int64(n)
		return
	}
	s.pending = append(appendMessageHead(s.pending, len(msg)), msg...)
	s.endNext = s.endNext || end
	if !s.queued {
		s.queued = true
		c.waiting = append(c.waiting, s)
	}
	c.pump()
}

// appendMessageHead appends the gRPC prefix for an uncompressed message of n bytes.
func appendMessageHead(b []byte, n int) []byte {
	return binary.BigEndian.AppendUint32(append(b, 0), uint32(n))
}

// pump sends queued messages in their order, as far as the windows allow.
func (c *Conn) pump() {
	kept := c.waiting[:0]
	for _, s := range c.waiting {
		sent := 0
		for sent < len(s.pending) {
			n := min(int64(len(s.pending)-sent), maxFrame, s.window, c.window)
			if n <= 0 {
				break
			}
			flags := byte(0)
			if s.endNext && sent+int(n) == len(s.pending) {
				flags = flagEndStream
			}
			c.out = append(appendFrameHead(c.out, int(n), frameData, flags, s.id), s.pending[sent:sent+int(n)]...)
			s.window -= n
			c.window -= n
			sent += int(n)
		}
		s.pending = s.pending[:copy(s.pending, s.pending[sent:])]
		s.queued = len(s.pending) > 0
		if s.queued {
			kept = append(kept, s)
		}
	}
	c.waiting = kept
}

// Cancel resets the stream. Its Handler is not called any more.
func (s *Stream) Cancel() {
	const cancel = 8
	s.c.out = binary.BigEndian.AppendUint32(appendFrameHead(s.c.out, 4, frameReset, 0, s.id), cancel)
	s.c.forget(s)
}

func (c *Conn) forget(s *Stream) {
	delete(c.streams, s.id)
	for i, w := range c.waiting {
		if w == s {
			c.waiting = append(c.waiting[:i], c.waiting[i+1:]...)
			break
		}
	}
}

func (c *Conn) end(s *Stream, err error) {
	c.forget(s)
	s.handler.End(s, err)
	c.free = append(c.free, s)
}

// data handles a DATA frame. The size argument is the frame's length including padding, which counts toward
// flow control.
func (c *Conn) data(id uint32, p []byte, size int, last bool) error {
	c.received += size
	if c.received >= connWindow/2 {
		c.out = appendWindowUpdate(c.out, 0, c.received)
		c.received = 0
	}
	s := c.streams[id]
	if s == nil {
		return nil // it was canceled
	}
	s.received += size
	if s.received >= streamWindow/2 && !last {
		c.out = appendWindowUpdate(c.out, id, s.received)
		s.received = 0
	}
	for len(p) > 0 {
		var err error
		if p, err = s.take(p); err != nil {
			return err
		}
	}
	if last && c.streams[id] == s {
		c.end(s, &Error{Code: 13, Message: "the stream ended without a status"})
	}
	return nil
}

func (s *Stream) partial() bool { return s.headLen > 0 }

// take consumes the rest of the current message from p, or all of p if the message is longer.
func (s *Stream) take(p []byte) (rest []byte, err error) {
	if s.headLen < len(s.head) {
		n := copy(s.head[s.headLen:], p)
		s.headLen += n
		p = p[n:]
		if s.headLen < len(s.head) {
			return nil, nil
		}
		if s.head[0] != 0 {
			return nil, errors.New("a compressed message")
		}
		s.need = int(binary.BigEndian.Uint32(s.head[1:]))
		s.bytes += s.need
	}
	n := min(s.need, len(p))
	s.need -= n
	whole := p[:n]
	if !s.skip && (s.need > 0 || len(s.part) > 0) {
		s.part = append(s.part, p[:n]...)
		whole = s.part
	}
	if s.need > 0 {
		return nil, nil
	}
	if s.skip {
		whole = nil
	}
	s.headLen = 0
	s.messages++
	s.part = s.part[:0]
	s.handler.Message(s, whole)
	return p[n:], nil
}
