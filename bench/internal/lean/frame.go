package lean

import "encoding/binary"

// The frame types and flags of HTTP/2 that are used here (RFC 9113, section 6).
const (
	frameData         = 0
	frameHeaders      = 1
	frameReset        = 3
	frameSettings     = 4
	framePush         = 5
	framePing         = 6
	frameGoAway       = 7
	frameWindowUpdate = 8
	frameContinuation = 9

	flagEndStream  = 0x1
	flagAck        = 0x1
	flagEndHeaders = 0x4
	flagPadded     = 0x8
	flagPriority   = 0x20

	settingHeaderTable = 1
	settingPush        = 2
	settingWindow      = 4

	frameHeadLen = 9
	maxFrame     = 16 << 10 // bytes of payload, the default of SETTINGS_MAX_FRAME_SIZE
)

const preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

// appendFrameHead appends the nine-byte frame header for a payload of n bytes.
func appendFrameHead(b []byte, n int, kind, flags byte, stream uint32) []byte {
	b = append(b, byte(n>>16), byte(n>>8), byte(n), kind, flags)
	return binary.BigEndian.AppendUint32(b, stream)
}

func appendSetting(b []byte, id uint16, value uint32) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint16(b, id), value)
}

func appendWindowUpdate(b []byte, stream uint32, n int) []byte {
	return binary.BigEndian.AppendUint32(appendFrameHead(b, 4, frameWindowUpdate, 0, stream), uint32(n))
}

// body returns a frame's payload without the padding and priority fields. The ok result is false if those
// fields are longer than the payload.
func body(kind, flags byte, p []byte) (_ []byte, ok bool) {
	if kind != frameData && kind != frameHeaders {
		return p, true
	}
	pad := 0
	if flags&flagPadded != 0 {
		if len(p) == 0 {
			return nil, false
		}
		pad, p = int(p[0]), p[1:]
	}
	if kind == frameHeaders && flags&flagPriority != 0 {
		if len(p) < 5 {
			return nil, false
		}
		p = p[5:]
	}
	if pad > len(p) {
		return nil, false
	}
	return p[:len(p)-pad], true
}
