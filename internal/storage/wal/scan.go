package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"keelson/internal/base/vfs"
)

// scanWindowBytes is the size of one read. Larger reads do not make replay
// faster, as decoding takes longer; smaller ones cost system calls.
const scanWindowBytes = 1 << 20

// sectorBytes is the unit that a disk writes atomically: after a crash a sector
// has its old content or its new one. Larger sectors are multiples of it.
const sectorBytes = 512

// frame is one record and its position in the file.
type frame struct {
	off   int64 // offset of the length word
	bytes int64 // size, including the length word and padding
	prev  chain // running checksum before this record
	record
}

// badFrame is a frame that cannot be accepted. scanner.torn decides whether it is
// a torn write or damage.
type badFrame struct {
	reason string
	damage bool  // certainly not a torn write
	bytes  int64 // size of the record according to the length word
	end    int64 // where the frame claims to end, at most the file's length
	cut    bool  // the file ends before the frame does
}

func (b *badFrame) Error() string { return b.reason }

// scanner reads the frames of one segment from its start.
type scanner struct {
	file vfs.File
	size int64
	off  int64 // offset of the next frame; everything before it is valid
	sum  chain // running checksum after the last valid record
	// started is false until the first crc record was read.
	started bool

	window    []byte // file content from windowOff on
	windowOff int64
	buf       []byte
}

// open starts at the head of a file. The checksum continues from the segment
// before it.
func (s *scanner) open(file vfs.File) error {
	size, err := file.Size()
	if err != nil {
		return err
	}
	s.file, s.size, s.off = file, size, 0
	s.window = nil
	return nil
}

// next returns the next record; ok is false at the end of the segment. The
// record's data is valid until the following call. The error is a *badFrame or a
// read error.
func (s *scanner) next() (f frame, ok bool, err error) {
	rest := s.size - s.off
	if rest < frameHeadBytes {
		return s.nextTiny(rest)
	}
	head, err := s.bytes(s.off, frameHeadBytes)
	if err != nil {
		return f, false, err
	}
	word := binary.LittleEndian.Uint64(head)
	if word == 0 {
		return f, false, s.checkEnd()
	}
	n, pad, valid := parseLengthWord(word)
	f.off, f.bytes, f.prev = s.off, frameHeadBytes+n+int64(pad), s.sum
	switch {
	case !valid:
		return f, false, &badFrame{reason: fmt.Sprintf("impossible record length word %#016x", word), damage: true}
	case f.bytes > rest:
		return f, false, &badFrame{
			reason: fmt.Sprintf("a record of %d bytes does not fit into the file", n),
			bytes:  n, end: s.size, cut: true,
		}
	}
	body, err := s.bytes(s.off+frameHeadBytes, int(n)+pad)
	if err != nil {
		return f, false, err
	}
	if reason := s.check(&f, body[:n], body[n:]); reason != "" {
		return f, false, &badFrame{reason: reason, bytes: n, end: s.off + f.bytes}
	}
	s.off += f.bytes
	return f, true, nil
}

// check decodes the record and updates the checksum. It returns what is wrong with the record, or "".
func (s *scanner) check(f *frame, body, padding []byte) string {
	rec, reason := parseRecord(body)
	if reason != "" {
		return reason
	}
	if !allZero(padding) {
		return "padding is not zero"
	}
	sum := chain(rec.crc)
	if rec.kind == KindCRC {
		if s.started && sum != s.sum {
			return fmt.Sprintf("checksum %08x does not continue %08x", sum, s.sum)
		}
		s.started = true
	} else {
		sum = s.sum.add(rec.data)
		if uint32(sum) != rec.crc {
			return fmt.Sprintf("checksum is %08x, the record says %08x", uint32(sum), rec.crc)
		}
	}
	s.sum, f.record = sum, rec
	return ""
}

// nextTiny handles the end of a file that is too short for a length word.
func (s *scanner) nextTiny(rest int64) (f frame, ok bool, err error) {
	if rest == 0 {
		return f, false, nil
	}
	b, err := s.bytes(s.off, int(rest))
	if err != nil || allZero(b) {
		return f, false, err
	}
	return f, false, &badFrame{reason: "the file ends inside a record length", end: s.size, cut: true}
}

// checkEnd is called at a zero length word. The rest of its sector must be zero
// too: a record that begins there would have written its length word with it.
func (s *scanner) checkEnd() error {
	end := min(nextSector(s.off), s.size)
	b, err := s.bytes(s.off, int(end-s.off))
	if err != nil || allZero(b) {
		return err
	}
	return &badFrame{reason: "zeros where a record length should be", damage: true}
}

// torn reports whether a bad frame of the last segment is a write that a crash
// interrupted. Sectors reach the disk in any order, each as a whole, over zeros.
// So either the file ends inside the frame, or a sector that begins inside the
// frame is all zeros. The length word lies in one sector, so it must be right.
func (s *scanner) torn(bad *badFrame) (bool, error) {
	if bad.damage {
		return false, nil
	}
	if wrong, err := s.lengthWordWrong(bad.bytes); err != nil || wrong {
		return false, err
	}
	if bad.cut {
		return true, nil
	}
	for off := nextSector(s.off); off < bad.end; off += sectorBytes {
		b, err := s.bytes(off, int(min(off+sectorBytes, s.size)-off))
		if err != nil {
			return false, err
		}
		if allZero(b) {
			return true, nil
		}
	}
	return false, nil
}

// lengthWordWrong reports whether the record at the current offset is complete according to
// its own fields, but has a different length than its length word says. In that case the
// length word is damaged, even if the frame looks like a torn write.
func (s *scanner) lengthWordWrong(framed int64) (bool, error) {
	start := s.off + frameHeadBytes
	if start >= s.size {
		return false, nil
	}
	b, err := s.bytes(start, int(s.size-start))
	if err != nil {
		return false, err
	}
	rec, n, reason := parseRecordPrefix(b)
	whole := reason == "" && rec.kind != KindCRC && uint32(s.sum.add(rec.data)) == rec.crc
	return whole && int64(n) != framed, nil
}

// written returns the end of the last bytes that are not zero, or the current
// offset if there are none after it.
func (s *scanner) written() (int64, error) {
	end := s.off
	for off := s.off; off < s.size; off += scanWindowBytes {
		b, err := s.bytes(off, int(min(scanWindowBytes, s.size-off)))
		if err != nil {
			return 0, err
		}
		if !allZero(b) {
			end = off + int64(len(bytes.TrimRight(b, "\x00")))
		}
	}
	return end, nil
}

// bytes returns n bytes of the file at off, valid until the next call.
func (s *scanner) bytes(off int64, n int) ([]byte, error) {
	at := off - s.windowOff
	if at >= 0 && at+int64(n) <= int64(len(s.window)) {
		return s.window[at : at+int64(n)], nil
	}
	want := max(n, int(min(scanWindowBytes, s.size-off)))
	if cap(s.buf) < want {
		s.buf = make([]byte, want)
	}
	s.window, s.windowOff = s.buf[:want], off
	got, err := s.file.ReadAt(s.window, off)
	if got < n || err != nil && !errors.Is(err, io.EOF) {
		s.window = nil
		if err == nil || errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, fmt.Errorf("wal: read %s at %d: %w", s.file.Name(), off, err)
	}
	s.window = s.window[:got]
	return s.window[:n], nil
}

func nextSector(off int64) int64 { return (off/sectorBytes + 1) * sectorBytes }

// allZero compares b with itself shifted by one byte, which is as fast as memcmp.
func allZero(b []byte) bool {
	return len(b) == 0 || b[0] == 0 && bytes.Equal(b[1:], b[:len(b)-1])
}
