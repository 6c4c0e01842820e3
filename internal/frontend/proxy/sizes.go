package proxy

import (
	"context"
	"encoding/binary"
	"net"
	"strconv"
	"sync"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
)

// grpc-go reads a whole message once RecvMsg is called, and has no way to ask for the size first. Until that
// call, however, a member can send only one flow-control window, which begins with the message's length prefix.
// This file reads those prefixes from the HTTP/2 frames that pass through the connection, without changing a byte,
// so that the proxy can reserve memory before it calls RecvMsg.

// sizesMetadataKey names the request header that tells a scannedConn which call a stream belongs to. Members ignore it.
const sizesMetadataKey = "proxy-call"

// sizeTable holds the calls that want to know the sizes of their responses. The zero value is ready to use.
type sizeTable struct {
	mu     sync.Mutex
	calls  map[string]*responseSizes // by ID
	lastID uint64
	// free holds IDs to use again, because HPACK encodes a repeated header in one byte.
	free []string
}

// responseSizes is the queue of the sizes of the responses that have begun to arrive for one call.
type responseSizes struct {
	table   *sizeTable
	id      string
	changed chan struct{} // holds one token

	mu    sync.Mutex
	sizes []uint32
	ended bool // no further sizes will be added
}

// open returns the queue for a new call, and the context with which to make the call. The caller must close the
// queue, and must see to it that the call ends.
func (t *sizeTable) open(ctx context.Context) (context.Context, *responseSizes) {
	r := &responseSizes{table: t, changed: make(chan struct{}, 1)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.free); n > 0 {
		r.id, t.free = t.free[n-1], t.free[:n-1]
	} else {
		t.lastID++
		r.id = strconv.FormatUint(t.lastID, 36)
	}
	if t.calls == nil {
		t.calls = map[string]*responseSizes{}
	}
	t.calls[r.id] = r
	return metadata.AppendToOutgoingContext(ctx, sizesMetadataKey, r.id), r
}

func (t *sizeTable) lookUp(id string) *responseSizes {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.calls[id]
}

// close removes the queue from its table. Its ID is used again only if the call succeeded, because the headers of
// a canceled call may still be on their way to the connection.
func (r *responseSizes) close(succeeded bool) {
	t := r.table
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.calls, r.id)
	if succeeded {
		t.free = append(t.free, r.id)
	}
}

func (r *responseSizes) add(size uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sizes = append(r.sizes, size)
	signal(r.changed)
}

func (r *responseSizes) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ended = true
	signal(r.changed)
}

// next waits until the stream's next response begins to arrive, and returns its size. It returns 0 if the stream
// or ctx ends first, in which case RecvMsg reports why. The stream must have been opened with ctx.
func (r *responseSizes) next(ctx context.Context, stream grpc.ClientStream) int {
	for waited := false; ; waited = true {
		size, known := r.take()
		if known {
			return size
		}
		if !waited {
			// Only grpc-go knows when a call fails before the member responds, and whether to try another connection.
			header, _ := stream.Header()
			if header == nil {
				return 0
			}
			continue
		}
		select {
		case <-r.changed:
		case <-ctx.Done():
			return 0
		}
	}
}

func (r *responseSizes) take() (size int, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.sizes) == 0 {
		return 0, r.ended
	}
	size = int(r.sizes[0])
	r.sizes = r.sizes[1:]
	return size, true
}

// scanningCredentials wraps each connection in a scannedConn. Credentials are the only part of grpc-go that sees a
// connection after its TLS handshake.
type scanningCredentials struct {
	credentials.TransportCredentials
	table *sizeTable
}

// ClientHandshake implements credentials.TransportCredentials.
func (c scanningCredentials) ClientHandshake(
	ctx context.Context, authority string, raw net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := c.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if err != nil {
		return nil, nil, err
	}
	return newScannedConn(conn, c.table), info, nil
}

// Clone implements credentials.TransportCredentials.
func (c scanningCredentials) Clone() credentials.TransportCredentials {
	return scanningCredentials{c.TransportCredentials.Clone(), c.table}
}

// scannedConn is a connection to a member that reports the sizes of responses to their calls.
type scannedConn struct {
	net.Conn
	table *sizeTable

	mu       sync.Mutex
	in, out  frameScanner
	headers  *hpack.Decoder // of requests
	callID   string         // from the header block that is being written
	writeErr error
	streams  map[uint32]*scannedStream // by HTTP/2 stream ID
}

// scannedStream is an open stream of a call in the sizeTable.
type scannedStream struct {
	call *responseSizes
	// responding is set once the member has sent headers. Before that, grpc-go may move the call to another stream,
	// so the end of this stream is not the end of the call.
	responding bool
	padding    int // at the end of the current DATA frame
	prefix     [5]byte
	have       int // bytes of the prefix
	left       int // bytes of the current message that have not arrived
}

func newScannedConn(conn net.Conn, table *sizeTable) *scannedConn {
	const initialTableBytes = 4096 // RFC 9113, section 6.5.2
	c := &scannedConn{Conn: conn, table: table, streams: map[uint32]*scannedStream{}}
	c.out.left = len(http2.ClientPreface)
	c.headers = hpack.NewDecoder(initialTableBytes, func(f hpack.HeaderField) {
		if f.Name == sizesMetadataKey {
			c.callID = f.Value
		}
	})
	return c
}

// Read implements net.Conn.
func (c *scannedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.in.scan(p[:n], c.receivedLocked)
	return n, err
}

// Write implements net.Conn. It scans p first, because the response may arrive before the write returns.
func (c *scannedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	c.out.scan(p, c.sentLocked)
	err := c.writeErr
	c.mu.Unlock()
	if err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// Close implements net.Conn.
func (c *scannedConn) Close() error {
	c.mu.Lock()
	for id := range c.streams {
		c.endLocked(id)
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

func (c *scannedConn) endLocked(id uint32) {
	if s := c.streams[id]; s != nil && s.responding {
		s.call.end()
	}
	delete(c.streams, id)
}

// sentLocked follows the frames that open and reset streams. grpc-go sends neither padding nor priorities.
func (c *scannedConn) sentLocked(f framePart) {
	switch f.Type {
	case http2.FrameRSTStream:
		c.endLocked(f.StreamID)
	case http2.FrameHeaders, http2.FrameContinuation:
		_, err := c.headers.Write(f.payload)
		if err == nil && f.isLast() && f.Flags.Has(http2.FlagHeadersEndHeaders) {
			err = c.headers.Close()
			if call := c.table.lookUp(c.callID); call != nil {
				c.streams[f.StreamID] = &scannedStream{call: call}
			}
			c.callID = ""
		}
		if err != nil {
			c.writeErr = err
		}
	}
}

func (c *scannedConn) receivedLocked(f framePart) {
	s := c.streams[f.StreamID]
	if s == nil {
		return
	}
	switch f.Type {
	case http2.FrameHeaders:
		s.responding = true
	case http2.FrameData:
		s.scanMessages(s.withoutPadding(f))
	case http2.FrameRSTStream:
		c.endLocked(f.StreamID)
		return
	default:
		return
	}
	if f.isLast() && f.Flags.Has(http2.FlagDataEndStream) { // HEADERS uses the same flag
		c.endLocked(f.StreamID)
	}
}

// withoutPadding returns the data in a part of a DATA frame.
func (s *scannedStream) withoutPadding(f framePart) []byte {
	data, offset := f.payload, f.offset
	if !f.Flags.Has(http2.FlagDataPadded) || len(data) == 0 {
		return data
	}
	if offset == 0 {
		s.padding = int(data[0])
		data, offset = data[1:], 1
	}
	return data[:min(len(data), max(0, int(f.Length)-s.padding-offset))]
}

func (s *scannedStream) scanMessages(data []byte) {
	for len(data) > 0 {
		skipped := min(s.left, len(data))
		s.left -= skipped
		copied := copy(s.prefix[s.have:], data[skipped:])
		s.have += copied
		data = data[skipped+copied:]
		if s.have == len(s.prefix) {
			size := binary.BigEndian.Uint32(s.prefix[1:])
			s.have, s.left = 0, int(size&(1<<31-1)) // grpc-go fails a larger message, and int may have 32 bits
			s.call.add(uint32(s.left))
		}
	}
}

// framePart is the part of an HTTP/2 frame that one read or write carried.
type framePart struct {
	http2.FrameHeader
	offset  int // of payload within the frame's payload
	payload []byte
}

func (f framePart) isLast() bool { return f.offset+len(f.payload) == int(f.Length) }

// frameScanner splits one direction of a connection into frames.
type frameScanner struct {
	header [9]byte
	have   int // bytes of the header
	left   int // bytes of the payload that have not been scanned, or of the preface if there is no header yet
}

// scan calls the visit function for each part of a frame in p, and once for each frame without a payload.
func (s *frameScanner) scan(p []byte, visit func(framePart)) {
	if s.have == 0 {
		preface := min(s.left, len(p))
		s.left -= preface
		p = p[preface:]
	}
	for len(p) > 0 {
		copied := copy(s.header[s.have:], p)
		s.have += copied
		p = p[copied:]
		if s.have < len(s.header) {
			return
		}
		h := http2.FrameHeader{
			Length: binary.BigEndian.Uint32(s.header[:]) >> 8, Type: http2.FrameType(s.header[3]),
			Flags: http2.Flags(s.header[4]), StreamID: binary.BigEndian.Uint32(s.header[5:]) & (1<<31 - 1),
		}
		if copied > 0 {
			s.left = int(h.Length)
		}
		n := min(s.left, len(p))
		visit(framePart{FrameHeader: h, offset: int(h.Length) - s.left, payload: p[:n]})
		s.left -= n
		p = p[n:]
		if s.left == 0 {
			s.have = 0
		}
	}
}
