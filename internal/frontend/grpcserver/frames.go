package grpcserver

import (
	"encoding/binary"
	"fmt"

	"golang.org/x/net/http2"
)

// The Framer of golang.org/x/net/http2 allocates for every HEADERS frame and copies every payload.
// This package therefore parses frames in place in the read buffer, and encodes them directly into the
// output. It uses only the constants from x/net.
const (
	frameHeaderBytes = 9
	// maxFrameBytes is the largest payload in both directions. Every HTTP/2 peer must accept it.
	maxFrameBytes = 16 << 10
	maxWindow     = 1<<31 - 1
	maxStreamID   = 1<<31 - 1
	// initialWindow is the flow-control window before SETTINGS.
	initialWindow = 65535
)

// frameHeader is the header of a frame (RFC 9113, section 4.1).
type frameHeader struct {
	length int
	kind   http2.FrameType
	flags  http2.Flags
	stream uint32
}

func (h frameHeader) has(f http2.Flags) bool { return h.flags&f != 0 }

// parseFrameHeader reads the first frameHeaderBytes of b.
func parseFrameHeader(b []byte) frameHeader {
	_ = b[frameHeaderBytes-1]
	return frameHeader{
		length: int(b[0])<<16 | int(b[1])<<8 | int(b[2]),
		kind:   http2.FrameType(b[3]),
		flags:  http2.Flags(b[4]),
		stream: binary.BigEndian.Uint32(b[5:]) & maxStreamID,
	}
}

// connError is a connection error (RFC 9113, section 5.4.1).
type connError struct {
	code   http2.ErrCode
	reason string // debug data of the GOAWAY frame
}

func (e connError) Error() string { return fmt.Sprintf("%v: %s", e.code, e.reason) }

func protocolError(reason string) error { return connError{http2.ErrCodeProtocol, reason} }

func frameSizeError(reason string) error { return connError{http2.ErrCodeFrameSize, reason} }

// floodError ends the connection of a client that sends an excessive number of useless frames.
func floodError(reason string) error { return connError{http2.ErrCodeEnhanceYourCalm, reason} }

// unpad removes the padding of a DATA or HEADERS payload.
func (h frameHeader) unpad(payload []byte) ([]byte, error) {
	if !h.has(http2.FlagDataPadded) { // HEADERS uses the same flag bit
		return payload, nil
	}
	if len(payload) == 0 {
		return nil, frameSizeError("padded frame without a pad length")
	}
	pad := int(payload[0])
	payload = payload[1:]
	if pad > len(payload) {
		return nil, protocolError("padding is longer than the frame")
	}
	return payload[:len(payload)-pad], nil
}

func appendFrameHeader(out []byte, length int, kind http2.FrameType, flags http2.Flags, stream uint32) []byte {
	return append(out, byte(length>>16), byte(length>>8), byte(length), byte(kind), byte(flags),
		byte(stream>>24), byte(stream>>16), byte(stream>>8), byte(stream))
}

func appendSettings(out []byte, settings ...http2.Setting) []byte {
	out = appendFrameHeader(out, 6*len(settings), http2.FrameSettings, 0, 0)
	for _, s := range settings {
		out = binary.BigEndian.AppendUint16(out, uint16(s.ID))
		out = binary.BigEndian.AppendUint32(out, s.Val)
	}
	return out
}

func appendSettingsAck(out []byte) []byte {
	return appendFrameHeader(out, 0, http2.FrameSettings, http2.FlagSettingsAck, 0)
}

func appendWindowUpdate(out []byte, stream uint32, increment int) []byte {
	out = appendFrameHeader(out, 4, http2.FrameWindowUpdate, 0, stream)
	return binary.BigEndian.AppendUint32(out, uint32(increment))
}

func appendReset(out []byte, stream uint32, code http2.ErrCode) []byte {
	out = appendFrameHeader(out, 4, http2.FrameRSTStream, 0, stream)
	return binary.BigEndian.AppendUint32(out, uint32(code))
}

func appendPing(out []byte, flags http2.Flags, data [8]byte) []byte {
	out = appendFrameHeader(out, 8, http2.FramePing, flags, 0)
	return append(out, data[:]...)
}

func appendGoAway(out []byte, last uint32, code http2.ErrCode, debug string) []byte {
	out = appendFrameHeader(out, 8+len(debug), http2.FrameGoAway, 0, 0)
	out = binary.BigEndian.AppendUint32(out, last)
	out = binary.BigEndian.AppendUint32(out, uint32(code))
	return append(out, debug...)
}

// appendHeaders appends a header block. A block that exceeds one frame continues in CONTINUATION frames.
func appendHeaders(out []byte, stream uint32, block []byte, endStream bool) []byte {
	kind, flags := http2.FrameHeaders, http2.Flags(0)
	if endStream {
		flags = http2.FlagHeadersEndStream
	}
	for {
		part := block[:min(len(block), maxFrameBytes)]
		block = block[len(part):]
		if len(block) == 0 {
			flags |= http2.FlagHeadersEndHeaders // CONTINUATION has the same bit
		}
		out = appendFrameHeader(out, len(part), kind, flags, stream)
		out = append(out, part...)
		if len(block) == 0 {
			return out
		}
		kind, flags = http2.FrameContinuation, 0
	}
}
