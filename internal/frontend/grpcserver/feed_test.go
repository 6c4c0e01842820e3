package grpcserver

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// feedConn is a connection with a simulated client. The client sends prepared calls of one method,
// a fixed number for each read, and counts the responses. It costs only the copy of the frames, so
// a benchmark measures the server.
type feedConn struct {
	first, call []byte // frames of the first call, and of all others
	perRead     int    // calls for each read
	calls       int    // calls that are still to be sent
	ahead       int    // maximum number of outstanding calls
	pending     []byte // rest of a call that did not fit into a read
	id          uint32

	read    atomic.Int64 // bytes of responses since the last WINDOW_UPDATE
	written chan int     // responses in one write
	open    int          // calls that have no response yet
	closed  chan struct{}
}

// newFeed prepares the frames. From the second call on, all header fields are indexed, as with
// grpc-go's client.
func newFeed(path string, request []byte, calls, perRead int) *feedConn {
	f := &feedConn{
		perRead: perRead,
		calls:   calls,
		ahead:   4 * perRead,
		id:      1,
		written: make(chan int, 1024),
		closed:  make(chan struct{}),
	}
	var block bytes.Buffer
	enc := hpack.NewEncoder(&block)
	frames := func() []byte {
		block.Reset()
		for _, h := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", path},
			{":authority", "127.0.0.1:2379"},
			{"content-type", "application/grpc"}, {"user-agent", "grpc-go/1.85.0"}, {"te", "trailers"},
			{"grpc-accept-encoding", "gzip"}, {"hasleader", "true"}, {"client-api-version", "3.7.1"}} {
			_ = enc.WriteField(hpack.HeaderField{Name: h[0], Value: h[1]})
		}
		out := appendHeaders(nil, 0, block.Bytes(), false)
		out = appendFrameHeader(out, prefixBytes+len(request), http2.FrameData, http2.FlagDataEndStream, 0)
		var prefix [prefixBytes]byte
		putPrefix(prefix[:], 0, len(request))
		return append(append(out, prefix[:]...), request...)
	}
	f.pending = append(
		appendSettings([]byte(http2.ClientPreface), http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1 << 30}),
		appendWindowUpdate(nil, 0, 1<<30)...)
	f.first = frames()
	f.call = frames()
	return f
}

// setID sets the stream identifier in both frames of a call.
func setID(frames []byte, id uint32) {
	binary.BigEndian.PutUint32(frames[5:], id)
	second := frameHeaderBytes + parseFrameHeader(frames).length
	binary.BigEndian.PutUint32(frames[second+5:], id)
}

// Read implements net.Conn.
func (f *feedConn) Read(p []byte) (int, error) {
	if n := f.read.Load(); n > 1<<20 {
		f.read.Add(-n)
		f.pending = appendWindowUpdate(f.pending, 0, int(n))
	}
	n := copy(p, f.pending)
	f.pending = f.pending[n:]
	for range f.perRead {
		if len(f.pending) > 0 || f.calls == 0 {
			break
		}
		for f.open >= f.ahead {
			if !f.await() {
				return 0, io.EOF
			}
		}
		frames := f.call
		if f.id == 1 {
			frames = f.first
		}
		setID(frames, f.id)
		f.id += 2
		f.calls--
		f.open++
		k := copy(p[n:], frames)
		n += k
		f.pending = append(f.pending[:0], frames[k:]...)
	}
	if n > 0 {
		return n, nil
	}
	for f.open > 0 {
		if !f.await() {
			break
		}
	}
	return 0, io.EOF
}

// await waits for responses and counts them.
func (f *feedConn) await() bool {
	select {
	case n := <-f.written:
		f.open -= n
		return true
	case <-f.closed:
		return false
	}
}

// Write implements net.Conn.
func (f *feedConn) Write(p []byte) (int, error) {
	ended := 0
	for b := p; len(b) >= frameHeaderBytes; {
		h := parseFrameHeader(b)
		if h.kind == http2.FrameData {
			f.read.Add(int64(h.length))
		}
		if h.kind == http2.FrameHeaders && h.has(http2.FlagHeadersEndStream) {
			ended++
		}
		b = b[min(len(b), frameHeaderBytes+h.length):]
	}
	select {
	case f.written <- ended:
	case <-f.closed:
		return 0, net.ErrClosed
	}
	return len(p), nil
}

func (f *feedConn) Close() error {
	select {
	case <-f.closed:
	default:
		close(f.closed)
	}
	return nil
}

func (f *feedConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (f *feedConn) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (f *feedConn) SetDeadline(time.Time) error      { return nil }
func (f *feedConn) SetReadDeadline(time.Time) error  { return nil }
func (f *feedConn) SetWriteDeadline(time.Time) error { return nil }
