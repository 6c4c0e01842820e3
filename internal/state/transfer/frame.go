package transfer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// The stream format, with little-endian integers (see docs/reference/format/transfer.md):
//
//	header  magic, version, flags, CRC of these
//	frame   size u32, kind u8, payload, CRC
//	...
//	frame   the end: totals
//
// The CRC of a frame also covers the frame's sequence number, which is not sent, so a missing, repeated or
// misplaced frame is detected. Frame boundaries may fall anywhere within the state or a record.
const (
	streamMagic   = "KEELXFER"
	streamVersion = 1
	headerBytes   = 8 + 4 + 4 + 4

	frameHeadBytes = 5
	frameCRCBytes  = 4
	// framePayload is the payload size that senders use, which is large enough to keep the cost of system
	// calls small. maxPayload is the largest payload that a receiver accepts.
	framePayload = 256 << 10
	maxPayload   = 1 << 20
)

// Kinds of frames, in their order in the stream.
const (
	kindState   = 1 // a part of an encoded checkpoint without Log
	kindRecords = 2 // a part of the records
	kindEnd     = 3
)

// ErrDamaged means that the stream differs from what was sent.
var ErrDamaged = errors.New("the stream is damaged")

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrDamaged, fmt.Sprintf(format, args...))
}

// totals is the payload of the end frame.
type totals struct{ stateBytes, records, recordBytes uint64 }

const totalsBytes = 24

func (t totals) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, t.stateBytes)
	b = binary.LittleEndian.AppendUint64(b, t.records)
	return binary.LittleEndian.AppendUint64(b, t.recordBytes)
}

func parseTotals(b []byte) (t totals, ok bool) {
	if len(b) != totalsBytes {
		return t, false
	}
	return totals{
		binary.LittleEndian.Uint64(b),
		binary.LittleEndian.Uint64(b[8:]),
		binary.LittleEndian.Uint64(b[16:]),
	}, true
}

// sum returns the CRC of frame number seq, whose header and payload are b.
func sum(seq uint64, b []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	return crc32.Update(crc32.Checksum(binary.LittleEndian.AppendUint64(nil, seq), table), table, b)
}

func appendStreamHeader(b []byte) []byte {
	at := len(b)
	b = append(b, streamMagic...)
	b = binary.LittleEndian.AppendUint32(b, streamVersion)
	b = binary.LittleEndian.AppendUint32(b, 0)
	return binary.LittleEndian.AppendUint32(b, sum(0, b[at:]))
}

// frameWriter collects bytes of one kind and sends them in full frames, with one Write per
// frame.
type frameWriter struct {
	w     io.Writer
	ready func(bytes int) error // called before each frame
	seq   uint64
	kind  byte
	buf   []byte // head and payload so far
}

func newFrameWriter(w io.Writer, ready func(int) error) *frameWriter {
	f := &frameWriter{w: w, ready: ready, buf: make([]byte, 0, frameHeadBytes+framePayload+frameCRCBytes)}
	f.buf = f.buf[:frameHeadBytes]
	return f
}

// add appends bytes of the given kind. If the kind differs from the current frame's, it starts a new frame.
func (f *frameWriter) add(kind byte, b []byte) error {
	if kind != f.kind {
		if err := f.flush(); err != nil {
			return err
		}
		f.kind = kind
	}
	for len(b) > 0 {
		n := min(len(b), frameHeadBytes+framePayload-len(f.buf))
		f.buf = append(f.buf, b[:n]...)
		b = b[n:]
		if len(f.buf) == frameHeadBytes+framePayload {
			if err := f.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}

// flush sends the current frame.
func (f *frameWriter) flush() error {
	if len(f.buf) == frameHeadBytes {
		return nil
	}
	binary.LittleEndian.PutUint32(f.buf, uint32(len(f.buf)-frameHeadBytes))
	f.buf[4] = f.kind
	f.seq++
	b := binary.LittleEndian.AppendUint32(f.buf, sum(f.seq, f.buf))
	if err := f.ready(len(b)); err != nil {
		return err
	}
	_, err := f.w.Write(b)
	f.buf = f.buf[:frameHeadBytes]
	return err
}

// frameReader reads frames. A payload is valid until the next frame is read.
type frameReader struct {
	r   io.Reader
	seq uint64
	buf []byte // never longer than the largest frame
}

func (f *frameReader) header() error {
	var h [headerBytes]byte
	if err := f.read(h[:]); err != nil {
		return err
	}
	switch {
	case string(h[:8]) != streamMagic:
		return damaged("it does not begin with %q", streamMagic)
	case binary.LittleEndian.Uint32(h[16:]) != sum(0, h[:16]):
		return damaged("the checksum of the header does not match")
	}
	version, flags := binary.LittleEndian.Uint32(h[8:]), binary.LittleEndian.Uint32(h[12:])
	if version != streamVersion || flags != 0 {
		return fmt.Errorf(
			"the stream has version %d and flags %#x, this release knows version %d without flags",
			version,
			flags,
			streamVersion,
		)
	}
	return nil
}

func (f *frameReader) next() (kind byte, payload []byte, err error) {
	f.buf = append(f.buf[:0], make([]byte, frameHeadBytes)...)
	if err := f.read(f.buf); err != nil {
		return 0, nil, err
	}
	size := binary.LittleEndian.Uint32(f.buf)
	if size > maxPayload {
		return 0, nil, damaged("frame %d has %d bytes", f.seq+1, size)
	}
	total := frameHeadBytes + int(size) + frameCRCBytes
	if cap(f.buf) < total {
		f.buf = append(make([]byte, 0, max(total, frameHeadBytes+framePayload+frameCRCBytes)), f.buf...)
	}
	f.buf = f.buf[:total]
	if err := f.read(f.buf[frameHeadBytes:]); err != nil {
		return 0, nil, err
	}
	f.seq++
	end := total - frameCRCBytes
	if binary.LittleEndian.Uint32(f.buf[end:]) != sum(f.seq, f.buf[:end]) {
		return 0, nil, damaged("the checksum of frame %d does not match", f.seq)
	}
	return f.buf[4], f.buf[frameHeadBytes:end], nil
}

// read fills b. It returns ErrDamaged if the stream ends early. Connection errors are returned unchanged.
func (f *frameReader) read(b []byte) error {
	_, err := io.ReadFull(f.r, b)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return damaged("it ends in or before frame %d", f.seq+1)
	}
	return err
}

// atEnd returns an error if more data follows.
func (f *frameReader) atEnd() error {
	var b [1]byte
	switch _, err := io.ReadFull(f.r, b[:]); {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return err
	}
	return damaged("unexpected data follows the end frame")
}

// stateBuffer collects the parts of the state. Its memory is bounded by what has arrived.
type stateBuffer struct{ bytes.Buffer }

// add returns an error if the state is larger than limit.
func (p *stateBuffer) add(b []byte, limit int) error {
	if p.Len()+len(b) > limit {
		return damaged("the snapshot's metadata exceeds %d bytes", limit)
	}
	p.Write(b)
	return nil
}
