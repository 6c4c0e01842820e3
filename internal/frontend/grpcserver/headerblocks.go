package grpcserver

import (
	"encoding/binary"
	"slices"
	"sync"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// headerDecoder decodes the header blocks of requests. The reader goroutine owns it.
type headerDecoder struct {
	decoder  *hpack.Decoder
	decoding *requestHeaders // receives the fields of the block being decoded
	block    headerBlock
	cache    headerCache
	verbose  bool // fields are logged, as golang.org/x/net/http2 does
}

// headerBlock is a header block that continues in CONTINUATION frames.
type headerBlock struct {
	stream        uint32 // 0 if no block is in progress
	endStream     bool
	selfDependent bool // the priority field makes the stream depend on itself
	bytes         []byte
	frames        int
}

// maxContinuations limits the frames in a header block. It is enough for the largest header list in
// frames of 1 KiB.
const maxContinuations = 64

// headersFrame starts a header block. Most blocks end in the same frame.
func (c *conn) headersFrame(h frameHeader, payload []byte) error {
	if h.stream == 0 {
		return protocolError("HEADERS without a stream")
	}
	payload, err := h.unpad(payload)
	if err != nil {
		return err
	}
	selfDependent := false
	if h.has(http2.FlagHeadersPriority) {
		const priorityBytes = 5
		if len(payload) < priorityBytes {
			return frameSizeError("HEADERS too short for its priority field")
		}
		selfDependent = binary.BigEndian.Uint32(payload)&maxStreamID == h.stream
		payload = payload[priorityBytes:]
	}
	endStream := h.has(http2.FlagHeadersEndStream)
	if h.has(http2.FlagHeadersEndHeaders) {
		return c.headerBlockComplete(h.stream, endStream, selfDependent, payload)
	}
	b := &c.reader.headers.block
	*b = headerBlock{
		stream:        h.stream,
		endStream:     endStream,
		selfDependent: selfDependent,
		bytes:         append(b.bytes[:0], payload...),
	}
	return c.checkBlockSize()
}

// continuationFrame continues a header block.
func (c *conn) continuationFrame(h frameHeader, payload []byte) error {
	b := &c.reader.headers.block
	if b.stream == 0 {
		return protocolError("CONTINUATION without HEADERS")
	}
	b.bytes = append(b.bytes, payload...)
	b.frames++
	if err := c.checkBlockSize(); err != nil || !h.has(http2.FlagContinuationEndHeaders) {
		return err
	}
	block := *b
	*b = headerBlock{}
	return c.headerBlockComplete(block.stream, block.endStream, block.selfDependent, block.bytes)
}

func (c *conn) checkBlockSize() error {
	if b := &c.reader.headers.block; len(b.bytes) > 2*c.srv.cfg.Limits.MaxHeaderBytes || b.frames > maxContinuations {
		return floodError("header block too long")
	}
	return nil
}

// headerBlockComplete handles a complete header block, which either opens a stream or carries a
// stream's trailers.
func (c *conn) headerBlockComplete(id uint32, endStream, selfDependent bool, block []byte) error {
	h, err := c.decode(block)
	if err != nil {
		return err
	}
	if id%2 == 0 {
		return protocolError("a client's stream has an even number")
	}
	c.mu.Lock()
	s, isNew := c.mu.streams.open[id], id > c.mu.streams.last
	if isNew {
		c.mu.streams.last = id
	}
	ended := c.mu.streams.recentlyClosed(id).remoteClosed
	c.mu.Unlock()
	switch {
	case isNew && selfDependent:
		return c.rejectStream(id, http2.ErrCodeProtocol)
	case isNew:
		return c.newStream(id, h, endStream)
	case s != nil:
		return c.requestTrailers(s, endStream)
	case ended:
		return connError{http2.ErrCodeStreamClosed, "HEADERS on a stream that has ended"}
	}
	return protocolError("stream IDs must increase")
}

// requestTrailers ends a request. gRPC defines no request trailers, so their fields are ignored.
func (c *conn) requestTrailers(s *stream, endStream bool) error {
	c.mu.Lock()
	open, id := !s.state.remoteClosed, s.id
	if open && endStream {
		s.state.remoteClosed = true
	}
	c.unlockAndNotify()
	switch {
	case !open:
		return c.resetStream(id, http2.ErrCodeStreamClosed)
	case !endStream:
		return c.resetStream(id, http2.ErrCodeProtocol)
	}
	return c.endOfRequest(s)
}

// decode decodes a header block. It returns an error only for invalid HPACK. In that case the two sides'
// dynamic tables are out of sync, and the connection must be closed.
func (c *conn) decode(block []byte) (*requestHeaders, error) {
	d := &c.reader.headers
	repeats := !d.verbose && repeatable(block)
	if repeats {
		if h := d.cache.headers[string(block)]; h != nil {
			return h, nil
		}
	} else {
		d.cache.clear()
	}
	h := c.srv.newHeaders()
	d.decoding = h
	defer func() { d.decoding = nil }()
	if _, err := d.decoder.Write(block); err != nil {
		return nil, connError{http2.ErrCodeCompression, err.Error()}
	}
	if err := d.decoder.Close(); err != nil {
		return nil, connError{http2.ErrCodeCompression, err.Error()}
	}
	h.parse(&c.srv.methods)
	if repeats {
		if d.cache.headers == nil {
			d.cache.headers = map[string]*requestHeaders{}
		}
		if len(d.cache.headers) >= cachedBlocks || d.cache.bytes+h.listBytes > cachedHeaderBytes {
			d.cache.clear()
		}
		d.cache.bytes += h.listBytes
		h.cached, h.cachedMetadata = true, sync.OnceValue(h.metadata)
		h.fields = slices.Clip(h.fields)
		d.cache.headers[string(block)] = h
	}
	return h, nil
}

// headerCache maps header blocks to decoded headers. It caches only blocks that consist entirely of
// table indexes. Any change to the client's dynamic table clears the cache, so a cached block always
// has the same meaning. Clients send such blocks from the second call of a method onward, unless the
// call has a deadline, because grpc-timeout has a new value nearly every time.
type headerCache struct {
	headers map[string]*requestHeaders
	bytes   int // sum of listBytes
}

const (
	cachedBlockBytes  = 32
	cachedBlocks      = 128
	cachedHeaderBytes = 128 << 10
)

// clear empties the cache.
func (h *headerCache) clear() {
	clear(h.headers)
	h.bytes = 0
}

// repeatable reports whether a block has only one-byte indices.
func repeatable(block []byte) bool {
	if len(block) > cachedBlockBytes {
		return false
	}
	for _, b := range block {
		if b <= indexed || b == 0xff { // 0xff starts a longer index
			return false
		}
	}
	return len(block) > 0
}
