package lean

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"
)

// These are the flow control windows. etcd's client starts with 64 KiB and grows its windows based on
// measurements of the connection. These are the sizes that it reaches on a fast network.
const (
	streamWindow = 1 << 20
	connWindow   = 4 << 20
	readBytes    = 64 << 10 // size of one read
)

// Conn is a connection to a server. It belongs to one goroutine.
type Conn struct {
	Now time.Time // when the last read returned

	nc        net.Conn
	in        []byte // in[:held] has been read but not yet handled
	held      int
	out       []byte // bytes not yet written
	headers   *sender
	responses *receiver

	streams  map[uint32]*Stream
	nextID   uint32
	free     []*Stream
	block    []byte // a header block that continues in CONTINUATION frames
	blockEnd bool   // whether that header block ends the stream
	settled  bool   // the server's first SETTINGS have arrived

	window       int64 // bytes that the connection may send
	streamWindow int64 // bytes that a new stream may send
	waiting      []*Stream
	tableBytes   uint32
	received     int // bytes received since the connection's last window update
}

// Handler receives the events of a stream, on the goroutine that calls Step.
type Handler interface {
	// Message is called with every complete message. The slice b is valid only until Message returns, and is
	// nil if the stream discards messages.
	Message(s *Stream, b []byte)
	// End is called once, after all messages. err is nil for the status OK. The stream must not be
	// used afterwards.
	End(s *Stream, err error)
}

// Error is a status other than OK, or a reset.
type Error struct {
	Code    int
	Message string
}

func (e *Error) Error() string { return fmt.Sprintf("rpc error: code %d: %s", e.Code, e.Message) }

// Dial connects to host:port and waits for the server's settings.
func Dial(ctx context.Context, addr string) (*Conn, error) {
	var d net.Dialer
	nc, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c := &Conn{
		nc: nc, in: make([]byte, readBytes), responses: newReceiver(), streams: map[uint32]*Stream{}, nextID: 1,
		window: 65535, streamWindow: 65535, tableBytes: 4096, Now: time.Now(),
	}
	c.out = append(c.out, preface...)
	c.out = appendFrameHead(c.out, 12, frameSettings, 0, 0)
	c.out = appendSetting(c.out, settingPush, 0)
	c.out = appendSetting(c.out, settingWindow, streamWindow)
	c.out = appendWindowUpdate(c.out, 0, connWindow-65535)
	stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	for !c.settled {
		if err := c.Step(); err != nil {
			nc.Close()
			return nil, fmt.Errorf("handshake with %s: %w", addr, err)
		}
	}
	c.headers = newSender(addr, c.tableBytes)
	return c, c.Flush()
}

// Close ends the connection. It may be called from any goroutine.
func (c *Conn) Close() error { return c.nc.Close() }

// SetDeadline bounds all reads and writes. It may be called from any goroutine.
func (c *Conn) SetDeadline(t time.Time) { _ = c.nc.SetDeadline(t) }

// Streams returns the number of open streams.
func (c *Conn) Streams() int { return len(c.streams) }

// Flush writes all queued frames.
func (c *Conn) Flush() error {
	if len(c.out) == 0 {
		return nil
	}
	_, err := c.nc.Write(c.out)
	c.out = c.out[:0]
	return err
}

// Step writes all queued frames, waits until data arrives, handles it, and writes what the
// handlers have sent.
func (c *Conn) Step() error {
	if err := c.Flush(); err != nil {
		return err
	}
	n, err := c.nc.Read(c.in[c.held:])
	c.Now = time.Now()
	c.held += n
	if err != nil && n == 0 {
		return err
	}
	rest := c.in[:c.held]
	for len(rest) >= frameHeadLen {
		size := int(rest[0])<<16 | int(rest[1])<<8 | int(rest[2])
		if size > maxFrame {
			return fmt.Errorf("a frame of %d bytes", size)
		}
		if len(rest) < frameHeadLen+size {
			break
		}
		id := binary.BigEndian.Uint32(rest[5:]) & (1<<31 - 1)
		if err := c.frame(rest[3], rest[4], id, rest[frameHeadLen:frameHeadLen+size]); err != nil {
			return err
		}
		rest = rest[frameHeadLen+size:]
	}
	c.held = copy(c.in, rest)
	return c.Flush()
}

func (c *Conn) frame(kind, flags byte, id uint32, payload []byte) error {
	p, ok := body(kind, flags, payload)
	if !ok {
		return errors.New("a frame shorter than its padding")
	}
	switch kind {
	case frameData:
		return c.data(id, p, len(payload), flags&flagEndStream != 0)
	case frameHeaders:
		c.block, c.blockEnd = append(c.block[:0], p...), flags&flagEndStream != 0
		return c.headersPart(id, flags)
	case frameContinuation:
		c.block = append(c.block, p...)
		return c.headersPart(id, flags)
	case frameReset:
		if len(p) < 4 {
			return errors.New("a short RST_STREAM")
		}
		if s := c.streams[id]; s != nil {
			c.end(
				s,
				&Error{Code: 13, Message: fmt.Sprintf("the server reset the stream with code %d", binary.BigEndian.Uint32(p))},
			)
		}
	case frameSettings:
		return c.settings(flags, p)
	case framePing:
		if flags&flagAck == 0 {
			c.out = append(appendFrameHead(c.out, len(p), framePing, flagAck, 0), p...)
		}
	case frameGoAway:
		return fmt.Errorf("the server sent GOAWAY: %q", p)
	case frameWindowUpdate:
		return c.windowUpdate(id, p)
	case framePush:
		return errors.New("a PUSH_PROMISE")
	}
	return nil
}

func (c *Conn) settings(flags byte, p []byte) error {
	if flags&flagAck != 0 {
		return nil
	}
	for ; len(p) >= 6; p = p[6:] {
		value := binary.BigEndian.Uint32(p[2:])
		switch binary.BigEndian.Uint16(p) {
		case settingWindow:
			for _, s := range c.streams {
				s.window += int64(value) - c.streamWindow
			}
			c.streamWindow = int64(value)
			c.pump()
		case settingHeaderTable:
			if c.headers != nil && value < c.tableBytes {
				return errors.New("the server shrinks the header table of a used connection")
			}
			c.tableBytes = min(value, 4096)
		}
	}
	c.settled = true
	c.out = appendFrameHead(c.out, 0, frameSettings, flagAck, 0)
	return nil
}

func (c *Conn) windowUpdate(id uint32, p []byte) error {
	if len(p) < 4 {
		return errors.New("a short WINDOW_UPDATE")
	}
	n := int64(binary.BigEndian.Uint32(p) & (1<<31 - 1))
	if id == 0 {
		c.window += n
	} else if s := c.streams[id]; s != nil {
		s.window += n
	}
	c.pump()
	return nil
}

// headersPart handles a header block when it is complete.
func (c *Conn) headersPart(id uint32, flags byte) error {
	if flags&flagEndHeaders == 0 {
		return nil
	}
	o, err := c.responses.read(c.block)
	if err != nil {
		return err
	}
	s := c.streams[id]
	if s == nil {
		return nil
	}
	switch {
	case o.http != 0 && o.http != 200:
		c.end(s, &Error{Code: 2, Message: fmt.Sprintf("HTTP status %d", o.http)})
	case !c.blockEnd:
	case o.grpc == 0 && s.partial():
		c.end(s, &Error{Code: 13, Message: "the stream ended inside a message"})
	case o.grpc == 0:
		c.end(s, nil)
	default:
		c.end(s, &Error{Code: o.grpc, Message: o.message})
	}
	return nil
}
