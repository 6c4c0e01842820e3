package revlog

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"math/bits"

	"keelson/internal/base/decode"
)

// Dead is the set of dead records of a segment when its manifest was captured. The
// zero value is the empty set. It is immutable.
type Dead struct {
	count int64
	words []uint64 // the bitmap of a captured set, without trailing live records
	coded []byte   // the validated encoding of a parsed set; expanded when the segment is opened
}

// Count returns the number of dead records.
func (d Dead) Count() int64 { return d.count }

// The encoding is the count and then, unless none or all records are dead, the
// shorter of
//
//	formRuns  varints: lengths of live and dead runs in turn, up to the last dead
//	          one. Only the first, a live one, may be 0.
//	formBits  a bitmap, lowest bit of the first byte first
const (
	formRuns = 1
	formBits = 2
)

// appendDead appends the encoding of d for a segment with this many records.
func appendDead(dst []byte, d Dead, records int64) []byte {
	dst = binary.AppendUvarint(dst, uint64(d.count))
	switch {
	case d.count == 0 || d.count == records:
		return dst
	case d.coded != nil:
		return append(dst, d.coded...)
	}
	bitBytes := int(records+7) / 8
	if d.changes() < bitBytes { // a change takes at least one byte
		if runs, ok := d.appendRuns(append(dst, formRuns), len(dst)+1+bitBytes); ok {
			return runs
		}
	}
	dst = append(dst, formBits)
	at := len(dst)
	for _, w := range d.words {
		dst = binary.LittleEndian.AppendUint64(dst, w)
	}
	if have := len(dst) - at; have < bitBytes {
		return append(dst, make([]byte, bitBytes-have)...)
	}
	return dst[:at+bitBytes]
}

// changes counts the changes between live and dead records.
func (d Dead) changes() (n int) {
	last := uint64(0)
	for _, w := range d.words {
		n += bits.OnesCount64(w ^ (w<<1 | last))
		last = w >> 63
	}
	return n
}

// appendRuns appends the varints of formRuns. ok is false if dst reaches limit bytes.
func (d Dead) appendRuns(dst []byte, limit int) ([]byte, bool) {
	end := 0 // end of the last dead run
	for from, to := range d.wordRuns() {
		if len(dst) >= limit {
			return nil, false
		}
		dst = binary.AppendUvarint(dst, uint64(from-end))
		dst = binary.AppendUvarint(dst, uint64(to-from))
		end = to
	}
	return dst, len(dst) < limit
}

// readDead decodes what appendDead wrote. It allocates no more than it has read, so a
// small damaged manifest cannot use much memory.
func readDead(c *decode.Cursor, records int64) (Dead, error) {
	d := Dead{count: int64(c.Uvarint())}
	switch {
	case c.Bad || d.count < 0 || d.count > records:
		return Dead{}, fmt.Errorf("%d of %d records are dead", d.count, records)
	case d.count == 0 || d.count == records:
		return d, nil
	}
	from, size := c.B, 0
	switch form := c.Byte(); form {
	case formRuns:
		if !skipRuns(c, d.count, records) {
			return Dead{}, fmt.Errorf("the stretches of %d dead records in %d are malformed", d.count, records)
		}
		size = len(from) - len(c.B)
	case formBits:
		size = 1 + int(records+7)/8
		if size > len(from) || !bitsOf(from[1:size], d.count, records) {
			return Dead{}, fmt.Errorf("the bits of %d dead records in %d are malformed", d.count, records)
		}
		c.B = from[size:]
	default:
		return Dead{}, fmt.Errorf("dead records in the unknown form %d", form)
	}
	d.coded = bytes.Clone(from[:size])
	return d, nil
}

// skipRuns validates the varints of formRuns and skips them.
func skipRuns(c *decode.Cursor, dead, records int64) bool {
	left := uint64(records)
	take := func(least uint64) uint64 {
		n := c.Uvarint()
		if n < least || n > left {
			c.Bad = true
		}
		left -= n
		return n
	}
	for first := true; dead > 0 && !c.Bad; first = false {
		if first {
			take(0)
		} else {
			take(1)
		}
		if n := take(1); n <= uint64(dead) {
			dead -= int64(n)
		} else {
			c.Bad = true
		}
	}
	return !c.Bad
}

// bitsOf reports whether b has exactly one bit set per dead record, and no bits set beyond the last record.
func bitsOf(b []byte, dead, records int64) bool {
	n := 0
	for _, x := range b {
		n += bits.OnesCount8(x)
	}
	unused := uint(len(b)*8 - int(records))
	return int64(n) == dead && b[len(b)-1]>>(8-unused) == 0
}

// runs yields the dead records as ranges [from, to), in ascending order. The argument is the number
// of records in the segment.
func (d Dead) runs(records int) iter.Seq2[int, int] {
	switch {
	case d.count == int64(records):
		return func(yield func(from, to int) bool) {
			if records > 0 {
				yield(0, records)
			}
		}
	case d.coded == nil:
		return d.wordRuns()
	case d.coded[0] == formBits:
		padded := append(d.coded[1:len(d.coded):len(d.coded)], make([]byte, 7)...)
		words := make([]uint64, len(padded)/8)
		for i := range words {
			words[i] = binary.LittleEndian.Uint64(padded[i*8:])
		}
		return Dead{words: words}.wordRuns()
	}
	return d.codedRuns
}

// codedRuns yields the ranges of formRuns, which were validated when parsed.
func (d Dead) codedRuns(yield func(from, to int) bool) {
	c := decode.Cursor{B: d.coded[1:]}
	for at := 0; len(c.B) > 0; {
		from := at + int(c.Uvarint())
		at = from + int(c.Uvarint())
		if !yield(from, at) {
			return
		}
	}
}

// wordRuns yields the ranges of set bits.
func (d Dead) wordRuns() iter.Seq2[int, int] {
	return func(yield func(from, to int) bool) {
		from := -1 // start of the current run, -1 between runs
		for w, word := range d.words {
			for at := 0; at < 64; {
				rest := word >> at
				if from >= 0 { // find its end
					n := min(bits.TrailingZeros64(^rest), 64-at)
					at += n
					if at == 64 {
						break
					}
					if !yield(from, w*64+at) {
						return
					}
					from = -1
					continue
				}
				n := bits.TrailingZeros64(rest)
				if n == 64 {
					break
				}
				at += n
				from = w*64 + at
			}
		}
		if from >= 0 {
			yield(from, len(d.words)*64)
		}
	}
}
