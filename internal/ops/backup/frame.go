package backup

import (
	"bufio"
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
)

// Every object except the data of a base is a preamble followed by frames. Each frame ends with a seal, which
// covers the object's name and all bytes before the seal. A reader can therefore trust a frame as soon as it has
// read it, and can stop after the header.

const (
	magic         = "KEELBKUP"
	formatVersion = 2
	preambleBytes = len(magic) + 2

	// The last byte of the preamble says what the seals are.
	sealChecksum  = 0
	sealSignature = 1

	frameHeader  = 'H' // JSON; the first frame of every object
	frameSegment = 'S' // JSON; begins a segment of a log file
	frameData    = 'D' // a piece of a segment's payload
	frameEnd     = 'E' // empty; the last frame of every object

	frameHeadBytes = 1 + 4
	maxFrameBytes  = 1 << 20
)

var errTruncated = errors.New("it is truncated")

// newSealHash returns the hash that the seals of the named object cover.
func newSealHash(name string) hash.Hash {
	h := sha256.New()
	fmt.Fprintf(h, "keelson backup object %d:%s", len(name), name)
	return h
}

// frameWriter writes an object. After the first error, its methods do nothing but return that error.
type frameWriter struct {
	out  io.Writer
	key  *Key
	sum  hash.Hash
	data []byte // payload that does not fill a frame yet
	err  error
}

func newFrameWriter(out io.Writer, name string, key *Key) *frameWriter {
	w := &frameWriter{out: out, key: key, sum: newSealHash(name)}
	seal := byte(sealChecksum)
	if key != nil {
		seal = sealSignature
	}
	w.emit(append([]byte(magic), formatVersion, seal))
	return w
}

func (w *frameWriter) emit(b []byte) {
	if w.err == nil {
		w.sum.Write(b)
		_, w.err = w.out.Write(b)
	}
}

func (w *frameWriter) frame(kind byte, data []byte) error {
	if len(data) > maxFrameBytes && w.err == nil {
		w.err = fmt.Errorf("a frame of %d bytes exceeds the limit of %d", len(data), maxFrameBytes)
	}
	w.emit(binary.LittleEndian.AppendUint32([]byte{kind}, uint32(len(data))))
	w.emit(data)
	seal := w.sum.Sum(nil)
	if w.key != nil {
		seal = ed25519.Sign(w.key.signer, seal)
	}
	w.emit(seal)
	return w.err
}

// writeJSON writes a header frame or a segment frame.
func (w *frameWriter) writeJSON(kind byte, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	w.flush()
	return w.frame(kind, b)
}

// Write adds to the payload of the current segment.
func (w *frameWriter) Write(b []byte) (int, error) {
	for piece := range slices.Chunk(b, maxFrameBytes) {
		if len(w.data)+len(piece) > maxFrameBytes {
			w.flush()
		}
		w.data = append(w.data, piece...)
	}
	if w.err != nil {
		return 0, w.err
	}
	return len(b), nil
}

func (w *frameWriter) flush() {
	if len(w.data) > 0 {
		_ = w.frame(frameData, w.data) // The error stays in w.err.
		w.data = w.data[:0]
	}
}

// end completes the object.
func (w *frameWriter) end() error {
	w.flush()
	return w.frame(frameEnd, nil)
}

// frameReader reads an object and checks its seals.
type frameReader struct {
	in  *bufio.Reader
	key *Key
	sum hash.Hash
	// signed reports whether the seals are signatures. Without a key they are skipped, which is good enough
	// for a listing but for nothing else.
	signed bool

	kind byte   // of the current frame
	data []byte // the unread part of the current frame
	buf  []byte
}

// newFrameReader reads the preamble and decodes the header into the value that header points to.
func newFrameReader(in io.Reader, name string, key *Key, header any) (*frameReader, error) {
	r := &frameReader{in: bufio.NewReader(in), key: key, sum: newSealHash(name)}
	var preamble [preambleBytes]byte
	if err := r.fill(preamble[:]); err != nil {
		return nil, err
	}
	version, seal := preamble[len(magic)], preamble[len(magic)+1]
	r.signed = seal == sealSignature
	switch {
	case string(preamble[:len(magic)]) != magic || seal > sealSignature:
		return nil, errors.New("it is not a Keelson backup file")
	case version != formatVersion:
		return nil, fmt.Errorf("it has format version %d, but this release reads version %d", version, formatVersion)
	case key != nil && !r.signed:
		return nil, errUnsigned
	}
	if err := r.next(); err != nil {
		return nil, err
	}
	return r, r.readJSON(frameHeader, header)
}

func (r *frameReader) fill(b []byte) error {
	_, err := io.ReadFull(r.in, b)
	r.sum.Write(b)
	return truncatedAtEOF(err)
}

func truncatedAtEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errTruncated
	}
	return err
}

// next makes the next frame the current frame.
func (r *frameReader) next() error {
	r.data = nil
	var head [frameHeadBytes]byte
	if err := r.fill(head[:]); err != nil {
		return err
	}
	size := binary.LittleEndian.Uint32(head[1:])
	if size > maxFrameBytes {
		return fmt.Errorf("it has a frame of %d bytes, which exceeds the limit of %d", size, maxFrameBytes)
	}
	r.buf = slices.Grow(r.buf[:0], int(size))[:size]
	if err := r.fill(r.buf); err != nil {
		return err
	}
	if err := r.checkSeal(); err != nil {
		return err
	}
	r.kind, r.data = head[0], r.buf
	return nil
}

func (r *frameReader) checkSeal() error {
	digest := r.sum.Sum(nil)
	seal := make([]byte, sha256.Size, ed25519.SignatureSize)
	if r.signed {
		seal = seal[:ed25519.SignatureSize]
	}
	if err := r.fill(seal); err != nil {
		return err
	}
	switch {
	case !r.signed && !bytes.Equal(seal, digest):
		return errors.New("its checksum does not match, so it was changed or renamed")
	case r.signed && r.key != nil && !r.key.verify(digest, seal):
		return errors.New("its signature does not match, so it was changed, renamed or signed with another key")
	}
	return nil
}

// readJSON decodes the current frame, which must be of the given kind.
func (r *frameReader) readJSON(kind byte, v any) error {
	if r.kind != kind {
		return fmt.Errorf("it has a frame of kind %q where %q belongs", r.kind, kind)
	}
	if err := json.Unmarshal(r.data, v); err != nil {
		return err
	}
	return checkRevisions(v)
}

// end checks that the current frame is the end of the object.
func (r *frameReader) end() error {
	if r.kind != frameEnd {
		return fmt.Errorf("it has a frame of kind %q where its end belongs", r.kind)
	}
	_, err := r.in.ReadByte()
	switch {
	case err == nil:
		return errors.New("it has extra bytes after its end")
	case errors.Is(err, io.EOF):
		return nil
	}
	return err
}

// payloadReader reads consecutive data frames as one stream, which ends at the first frame of another kind.
type payloadReader struct {
	frames *frameReader
	err    error
}

func (p *payloadReader) Read(b []byte) (int, error) {
	r := p.frames
	for p.err == nil && r.kind == frameData && len(r.data) == 0 {
		p.err = r.next()
	}
	if p.err != nil {
		return 0, p.err
	}
	if r.kind != frameData {
		return 0, io.EOF
	}
	n := copy(b, r.data)
	r.data = r.data[n:]
	return n, nil
}
