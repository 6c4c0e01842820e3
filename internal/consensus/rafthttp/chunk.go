package rafthttp

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"keelson/internal/base/socket"
)

// chunkConn is the response to a stream's GET, written directly to the connection. Each batch of
// messages is one chunk and one write with its own deadline.
type chunkConn struct {
	net.Conn
	writer  *socket.Writer // nil if the connection cannot be written without blocking
	unsent  bool           // the writer holds bytes that did not fit into the socket; only writeAll may follow
	timeout time.Duration
	reader  *identity   // of the member that requested the stream
	renewal bool        // whether that member is still reading the connection that this one replaces
	done    atomic.Bool // set once either end has closed the connection
}

const (
	// chunkHead is the space reserved at the beginning of a batch for the chunk's length line.
	chunkHead = 8 + 2
	// chunkFrame is the framing overhead of a chunk.
	chunkFrame = chunkHead + 2
	// pieceBytes is the number of bytes that one write deadline covers.
	pieceBytes = 256 << 10
)

// startResponse writes the header of a 200 response with a chunked body.
func (c *chunkConn) startResponse(h http.Header, now time.Time) error {
	var b strings.Builder
	b.WriteString("HTTP/1.1 200 OK\r\n")
	if err := h.Write(&b); err != nil {
		return err
	}
	fmt.Fprintf(&b, "Date: %s\r\nTransfer-Encoding: chunked\r\n\r\n", now.UTC().Format(http.TimeFormat))
	return c.writeAll([]byte(b.String()))
}

// newBatch resets buf so that frames can be appended to it. Call writeBatch to send them.
func newBatch(buf []byte) []byte { return append(buf[:0], "00000000\r\n"...) }

// writeBatch sends the frames in buf as one chunk and returns buf.
func (c *chunkConn) writeBatch(buf []byte) ([]byte, error) {
	buf = endBatch(buf)
	return buf, c.writeAll(buf)
}

// tryWriteBatch is like writeBatch, but never blocks. If the socket is full or has failed, it sets c.unsent.
func (c *chunkConn) tryWriteBatch(buf []byte) []byte {
	buf = endBatch(buf)
	c.unsent = !c.writer.TryWrite(buf)
	return buf
}

// endBatch completes the chunk around the frames in buf.
func endBatch(buf []byte) []byte {
	const digits = "0123456789abcdef"
	n := len(buf) - chunkHead
	for i := range 8 {
		buf[i] = digits[n>>(28-4*i)&15]
	}
	return append(buf, "\r\n"...)
}

// writeAll writes b in pieces, each with its own deadline, so that a large batch does not time out while it is
// making progress. It begins with what tryWriteBatch has left.
func (c *chunkConn) writeAll(b []byte) error {
	for len(b) > 0 || c.unsent {
		n := min(len(b), pieceBytes)
		if err := c.SetWriteDeadline(deadline(c.timeout)); err != nil {
			return err
		}
		if err := c.write(b[:n]); err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

func (c *chunkConn) write(b []byte) error {
	if c.writer == nil {
		_, err := c.Write(b)
		return err
	}
	c.unsent = false
	return c.writer.Write(b)
}

// shortenDeadline makes a write in progress time out soon, because this connection is being replaced.
func (c *chunkConn) shortenDeadline() {
	// An error means that the connection is closed.
	_ = c.SetWriteDeadline(deadline(100 * time.Millisecond))
}

// finish sends the end of the response and closes the connection.
func (c *chunkConn) finish() {
	if !c.done.Load() {
		c.shortenDeadline()
		_ = c.write([]byte("0\r\n\r\n"))
	}
	c.cut()
}

// cut closes the connection.
func (c *chunkConn) cut() {
	c.done.Store(true)
	_ = c.Close()
}
