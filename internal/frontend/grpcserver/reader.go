package grpcserver

import (
	"errors"
	"log"
	"net"
	"os"
	"runtime"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// The read buffer has minReadBuffer bytes on a quiet connection and up to maxReadBuffer on a busy
	// one. maxReadBuffer holds several full frames, or a thousand small requests.
	minReadBuffer = 4 << 10
	maxReadBuffer = 64 << 10
	// quietReads is how many small reads in a row halve the read buffer. A read is small if half of
	// the buffer would have been enough.
	quietReads = 256
	// shrinkAfter is how long a connection is silent before its read buffer shrinks to
	// minReadBuffer. Output buffers go back to a pool after each write.
	shrinkAfter = instant(5 * time.Second)
	// maxWokenPerRead is how many handlers a read may start or cancel without a pause.
	maxWokenPerRead = 16
)

// reader is the state of the reader goroutine. No other goroutine uses it.
type reader struct {
	buffer       readBuffer
	prefaceBytes int  // bytes of the client's preface that have arrived
	settingsSeen bool // the first SETTINGS frame has arrived
	discarding   bool // the connection has failed, so input is discarded
	headers      headerDecoder
	window       int // flow-control window of the connection: bytes that the client may still send
	// These bound the rate of resets by the server, of cancellations, and of frames without content.
	resets, cancels, controls bucket
	pause                     time.Duration // accumulated delay for cancellations beyond the limit

	requests bool // the current read contained requests
	charged  int  // see chargeBuffers
	woken    int  // handlers that the current read started or canceled; see yieldToHandlers
}

// readBuffer holds data read from the socket. The range bytes[start:end] has not been handled yet.
type readBuffer struct {
	bytes      []byte
	start, end int
	smallReads int // number of consecutive small reads
}

func (r *reader) init(c *conn) {
	limits := &c.srv.cfg.Limits
	r.headers.verbose = http2.VerboseLogs && strings.Contains(os.Getenv("GODEBUG"), "http2debug=2")
	r.buffer.bytes = make([]byte, minReadBuffer)
	r.headers.decoder = hpack.NewDecoder(defaultTableBytes, func(f hpack.HeaderField) {
		if r.headers.verbose {
			log.Printf("http2: decoded hpack field %+v", f)
		}
		r.headers.decoding.add(f, limits.MaxHeaderBytes)
	})
	r.headers.decoder.SetMaxStringLength(limits.MaxHeaderBytes)
	r.window = max(initialWindow, limits.ConnWindowBytes)
	r.resets = bucket{burst: limits.ResetBurst, perSecond: limits.ResetsPerSecond}
	r.cancels = r.resets
	r.controls = bucket{burst: limits.ControlBurst, perSecond: limits.ControlPerSecond}
}

// readLoop reads until the connection ends. interruptRead makes a read time out.
func (c *conn) readLoop() {
	r := &c.reader
	for {
		n, err := c.nc.Read(r.buffer.bytes[r.buffer.end:])
		if n > 0 {
			c.lastRead.Store(int64(c.srv.time.now()))
			c.srv.cfg.Observer.BytesRead(n)
			r.buffer.end += n
			c.handleRead(n)
			c.pauseAfterCancels()
		}
		switch {
		case err == nil:
		case timedOut(err):
			// The read was interrupted because a request may continue now, or because the buffers should shrink.
			if err := c.nc.SetReadDeadline(time.Time{}); err != nil {
				return
			}
			c.handleRead(0)
			c.shrink()
			r.chargeBuffers(c.memory)
		default:
			return // io.EOF is the normal end
		}
	}
}

// timedOut reports whether a read ended because of its deadline.
func timedOut(err error) bool {
	var e net.Error
	return errors.As(err, &e) && e.Timeout()
}

// handleRead handles the frames of one read of n bytes, and then writes their responses together.
func (c *conn) handleRead(n int) {
	r := &c.reader
	if r.discarding {
		r.buffer.start, r.buffer.end = 0, 0
		return
	}
	r.woken = 0
	c.mu.Lock()
	c.mu.out.batch = true
	resumable := c.mu.resumable
	c.mu.resumable = nil
	c.mu.Unlock()
	err := c.resumeStreams(resumable)
	if err == nil {
		err = c.handleFrames()
	}
	if err != nil {
		r.discarding = true
		r.buffer.start, r.buffer.end = 0, 0
		c.fail(err)
	} else {
		c.startDeferredCalls()
	}
	if r.requests {
		r.requests = false
		if c.srv.batchEnd != nil {
			c.srv.batchEnd()
		}
	}
	c.flush()
	if r.buffer.compact(n) && len(r.buffer.bytes) > minReadBuffer {
		c.mu.Lock()
		c.scheduleShrinkLocked()
		c.unlockAndNotify()
	}
	r.chargeBuffers(c.memory)
	c.awaitWritten()
}

// yieldToHandlers lets other goroutines run after each handler beyond maxWokenPerRead. One read may contain a
// thousand requests. If the goroutines for all of them were in the run queue, each step of another client's
// request would have to wait behind those goroutines.
func (r *reader) yieldToHandlers() {
	if r.woken > maxWokenPerRead {
		r.woken--
		runtime.Gosched()
	}
}

// scheduleShrinkLocked arms a timer that leads to a call of the shrink method.
func (c *conn) scheduleShrinkLocked() {
	c.mu.readBufferGrown = true
	c.armLocked(instant(c.lastRead.Load()) + shrinkAfter)
}

// shrink releases large buffers if the connection has been silent for shrinkAfter.
func (c *conn) shrink() {
	silent := c.srv.time.now()-instant(c.lastRead.Load()) >= shrinkAfter
	c.mu.Lock()
	defer c.unlockAndNotify()
	switch {
	case silent:
		c.reader.buffer.resize(minReadBuffer)
	case len(c.reader.buffer.bytes) > minReadBuffer:
		c.scheduleShrinkLocked()
	}
}

// compact frees space for the next read, after a read of n bytes. It reports whether the buffer was
// replaced.
func (b *readBuffer) compact(n int) (resized bool) {
	size, rest := len(b.bytes), b.end-b.start
	switch {
	case n == 0:
	case b.end == size:
		b.smallReads = 0
		size = min(2*size, maxReadBuffer)
	case n < size/2:
		b.smallReads++
		if b.smallReads > quietReads && size > minReadBuffer && rest <= size/4 {
			b.smallReads = 0
			size /= 2
		}
	default:
		b.smallReads = 0
	}
	return b.resize(size)
}

// resize moves the unhandled bytes to the beginning of a buffer of the given size. The buffer is
// larger than that if an incomplete frame needs more space.
func (b *readBuffer) resize(size int) (resized bool) {
	rest := b.end - b.start
	if rest >= frameHeaderBytes {
		size = max(size, frameHeaderBytes+parseFrameHeader(b.bytes[b.start:]).length)
	}
	size = max(size, rest)
	resized = size != len(b.bytes)
	if resized {
		old := b.bytes
		b.bytes = make([]byte, size)
		copy(b.bytes, old[b.start:b.end])
	} else if b.start > 0 {
		copy(b.bytes, b.bytes[b.start:b.end])
	}
	b.start, b.end = 0, rest
	return resized
}
