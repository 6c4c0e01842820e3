package grpcserver

import (
	"encoding/binary"

	"golang.org/x/net/http2"
)

// settingsFrame applies the client's settings and acknowledges them.
func (c *conn) settingsFrame(h frameHeader, payload []byte) error {
	const settingBytes = 6
	switch {
	case h.stream != 0:
		return protocolError("SETTINGS with a stream ID")
	case h.has(http2.FlagSettingsAck) && len(payload) > 0:
		return frameSizeError("SETTINGS ack with content")
	case len(payload)%settingBytes != 0:
		return frameSizeError("SETTINGS with an invalid length")
	}
	if err := c.countEmptyFrame(); err != nil || h.has(http2.FlagSettingsAck) {
		return err
	}
	if len(payload) > maxSettings*settingBytes {
		return floodError("too many settings in a frame")
	}
	c.mu.Lock()
	defer c.unlockAndNotify()
	window := c.mu.out.send.initialWindow
	for ; len(payload) > 0; payload = payload[settingBytes:] {
		id, value := http2.SettingID(binary.BigEndian.Uint16(payload)), binary.BigEndian.Uint32(payload[2:])
		if id == http2.SettingInitialWindowSize {
			if value > maxWindow {
				return connError{http2.ErrCodeFlowControl, "INITIAL_WINDOW_SIZE out of range"}
			}
			window = int(value) // the last value wins
		} else if err := c.settingLocked(id, value); err != nil {
			return err
		}
	}
	c.setInitialWindowLocked(window)
	if !c.reader.settingsSeen {
		c.reader.settingsSeen = true
		c.mu.keepalive.handshakeUntil = 0
		c.armLocked(c.srv.time.now() + c.srv.cfg.pingAfter())
	}
	c.mu.out.bytes = appendSettingsAck(c.mu.out.begin(c.srv))
	c.wakeLocked()
	return nil
}

// maxSettings is how many settings one frame may have. HTTP/2 defines about ten.
const maxSettings = 100

func (c *conn) settingLocked(id http2.SettingID, value uint32) error {
	switch id {
	case http2.SettingEnablePush:
		if value > 1 {
			return protocolError("ENABLE_PUSH is neither 0 nor 1")
		}
	case http2.SettingMaxFrameSize:
		if value < maxFrameBytes || value >= 1<<24 {
			return protocolError("MAX_FRAME_SIZE out of range")
		}
	case http2.SettingHeaderTableSize:
		if value < defaultTableBytes {
			c.mu.headers.disable()
		}
	case http2.SettingMaxHeaderListSize:
		c.mu.headers.maxListBytes = value
	}
	return nil
}

// goAwayFrame validates a GOAWAY frame and ignores it. The client opens no more streams, and open streams continue.
func (c *conn) goAwayFrame(h frameHeader, payload []byte) error {
	if h.stream != 0 {
		return protocolError("GOAWAY with a stream ID")
	}
	if len(payload) < 8 {
		return frameSizeError("GOAWAY too short")
	}
	return c.countEmptyFrame()
}

// priorityFrame validates a PRIORITY frame and otherwise ignores it.
func (c *conn) priorityFrame(h frameHeader, payload []byte) error {
	if h.stream == 0 {
		return protocolError("PRIORITY without a stream")
	}
	if len(payload) != 5 {
		return c.resetStream(h.stream, http2.ErrCodeFrameSize)
	}
	if binary.BigEndian.Uint32(payload)&maxStreamID == h.stream {
		return c.resetStream(h.stream, http2.ErrCodeProtocol)
	}
	return c.countEmptyFrame()
}

// resetFrame closes a stream that the client has reset.
func (c *conn) resetFrame(h frameHeader, payload []byte) error {
	if h.stream == 0 {
		return protocolError("RST_STREAM without a stream")
	}
	if len(payload) != 4 {
		return frameSizeError("RST_STREAM with an invalid length")
	}
	c.mu.Lock()
	s, idle := c.mu.streams.open[h.stream], h.stream > c.mu.streams.last
	if s != nil { // if the stream is gone, its response was already complete
		s.countCancelLocked()
		s.state.remoteClosed = true // further frames for this stream are errors
		s.abortLocked(errCanceled)
		if s.ctx != nil { // a handler may be waiting on the context
			c.reader.woken++
		}
	}
	c.unlockAndNotify()
	if idle {
		return protocolError("RST_STREAM of an idle stream")
	}
	return nil
}

// windowUpdateFrame enlarges a flow-control window for what the server sends.
func (c *conn) windowUpdateFrame(h frameHeader, payload []byte) error {
	if len(payload) != 4 {
		return frameSizeError("WINDOW_UPDATE with an invalid length")
	}
	increment := int(binary.BigEndian.Uint32(payload) & maxWindow)
	if h.stream == 0 {
		return c.connWindowUpdate(increment)
	}
	if increment == 0 {
		return c.resetStream(h.stream, http2.ErrCodeProtocol)
	}
	c.mu.Lock()
	s, idle := c.mu.streams.open[h.stream], h.stream > c.mu.streams.last
	overflow := false
	if s != nil {
		c.mu.out.send.blocked.remove(s)
		s.send.windowDelta += increment
		overflow = c.mu.out.send.windowOf(s) > maxWindow
		s.markReadyLocked()
		c.wakeLocked()
	}
	c.unlockAndNotify()
	switch {
	case idle:
		return protocolError("WINDOW_UPDATE of an idle stream")
	case overflow:
		return c.resetStream(h.stream, http2.ErrCodeFlowControl)
	}
	// The stream may be closed: the response was complete when the client sent the frame. This is
	// not counted as an empty frame, because clients send one after each response that is longer
	// than a quarter of their window.
	return nil
}

// connWindowUpdate handles a WINDOW_UPDATE frame that applies to the whole connection.
func (c *conn) connWindowUpdate(increment int) error {
	if increment == 0 {
		return protocolError("WINDOW_UPDATE with a zero increment")
	}
	c.mu.Lock()
	defer c.unlockAndNotify()
	c.mu.out.send.window += increment
	if c.mu.out.send.window > maxWindow {
		return connError{http2.ErrCodeFlowControl, "WINDOW_UPDATE overflows the connection"}
	}
	c.wakeLocked()
	return nil
}
