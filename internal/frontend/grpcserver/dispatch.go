package grpcserver

import "golang.org/x/net/http2"

// handleFrames handles every complete frame in the read buffer. An error ends the connection.
func (c *conn) handleFrames() error {
	b := &c.reader.buffer
	if ok, err := c.reader.checkPreface(); !ok {
		return err
	}
	for b.end-b.start >= frameHeaderBytes {
		h := parseFrameHeader(b.bytes[b.start:])
		if h.length > maxFrameBytes {
			return frameSizeError("frame too large")
		}
		if b.end-b.start < frameHeaderBytes+h.length {
			return nil
		}
		payload := b.bytes[b.start+frameHeaderBytes : b.start+frameHeaderBytes+h.length]
		b.start += frameHeaderBytes + h.length
		if err := c.handleFrame(h, payload); err != nil {
			return err
		}
		c.reader.yieldToHandlers()
	}
	return nil
}

// checkPreface checks the client connection preface. The ok result is false until the whole preface has arrived.
func (r *reader) checkPreface() (ok bool, err error) {
	for r.prefaceBytes < len(http2.ClientPreface) {
		if r.buffer.start == r.buffer.end {
			return false, nil
		}
		if r.buffer.bytes[r.buffer.start] != http2.ClientPreface[r.prefaceBytes] {
			return false, protocolError("this is not the preface of HTTP/2")
		}
		r.buffer.start++
		r.prefaceBytes++
	}
	return true, nil
}

// handleFrame handles one frame. The payload is valid only until handleFrame returns.
func (c *conn) handleFrame(h frameHeader, payload []byte) error {
	r := &c.reader
	if open := r.headers.block.stream; open != 0 && (h.kind != http2.FrameContinuation || h.stream != open) {
		return protocolError("a header block is interrupted by another frame")
	}
	if !r.settingsSeen && (h.kind != http2.FrameSettings || h.has(http2.FlagSettingsAck)) {
		return protocolError("the first frame is not SETTINGS")
	}
	switch h.kind {
	case http2.FrameData:
		return c.dataFrame(h, payload)
	case http2.FrameHeaders:
		return c.headersFrame(h, payload)
	case http2.FrameContinuation:
		return c.continuationFrame(h, payload)
	case http2.FrameWindowUpdate:
		return c.windowUpdateFrame(h, payload)
	case http2.FrameRSTStream:
		return c.resetFrame(h, payload)
	case http2.FrameSettings:
		return c.settingsFrame(h, payload)
	case http2.FramePing:
		return c.pingFrame(h, payload)
	case http2.FrameGoAway:
		return c.goAwayFrame(h, payload)
	case http2.FramePriority:
		return c.priorityFrame(h, payload)
	case http2.FramePushPromise:
		return protocolError("a client cannot push")
	}
	return c.countEmptyFrame() // RFC 9113, section 5.5: unknown types are ignored
}
