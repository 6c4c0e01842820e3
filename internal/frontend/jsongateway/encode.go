package jsongateway

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// encoder converts a message from the wire format to the JSON that protojson produces, without optional spaces.
// It reads and writes in pieces, so its memory does not depend on the size of the message. The message's schema
// must satisfy isDirect.
type encoder struct {
	in     []byte    // input that has been read but not converted
	source io.Reader // yields the rest of the input
	unread int       // bytes left in the source
	window []byte    // the buffer for reading the source

	out []byte             // output that has not been written; it is written when its capacity is nearly used
	to  func([]byte) error // writes output
	// escapeHTML makes strings look as if they had passed through package json, as the lines of a stream do in etcd.
	escapeHTML bool

	err error // the first error, which ends the conversion
}

// outputSlack is the free capacity that is enough for a field's name and a number.
const outputSlack = 128

// errMalformed means a bug, because the input comes from our own server.
var errMalformed = errors.New("the response cannot be converted to JSON")

func (e *encoder) remaining() int { return len(e.in) + e.unread }

func (e *encoder) fail(err error) {
	if e.err == nil {
		e.err = err
	}
}

// fill reads until n bytes of input are available or the input ends.
func (e *encoder) fill(n int) {
	if len(e.in) >= n || e.unread == 0 || e.err != nil {
		return
	}
	kept := copy(e.window, e.in)
	read, err := io.ReadFull(e.source, e.window[kept:min(len(e.window), kept+e.unread)])
	e.in, e.unread = e.window[:kept+read], e.unread-read
	e.fail(err)
}

// makeSpace writes the output if less than outputSlack is free.
func (e *encoder) makeSpace() {
	if cap(e.out)-len(e.out) < outputSlack {
		e.flush()
	}
}

func (e *encoder) flush() {
	if e.err == nil {
		e.err = e.to(e.out)
	}
	e.out = e.out[:0]
}

func (e *encoder) varint() uint64 {
	e.fill(binary.MaxVarintLen64)
	v, n := protowire.ConsumeVarint(e.in)
	if n < 0 {
		e.fail(errMalformed)
		return 0
	}
	e.in = e.in[n:]
	return v
}

// message converts the next size bytes.
func (e *encoder) message(s *schema, size int) {
	end := e.remaining() - size
	e.out = append(e.out, '{')
	var seen uint64
	var last *schemaField
	for e.err == nil && e.remaining() > end {
		f, v := e.next(s, end)
		if f == nil || v == 0 && !f.presence {
			continue
		}
		e.makeSpace()
		if f == last && f.repeated {
			e.out = append(e.out, ',')
		} else {
			if seen&f.bit != 0 { // JSON cannot express this without going back
				e.fail(errMalformed)
			}
			e.beginField(f, last)
		}
		seen, last = seen|f.bit, f
		e.value(f, v)
	}
	e.makeSpace()
	if last != nil && last.repeated {
		e.out = append(e.out, ']')
	}
	e.out = append(e.out, '}')
}

// next reads a tag and the value or length that follows it. It skips an unknown field and returns nil for it. The
// end argument is how much input remains after the enclosing message.
func (e *encoder) next(s *schema, end int) (*schemaField, uint64) {
	number, encoding := protowire.DecodeTag(e.varint())
	var v, length uint64
	switch encoding {
	case protowire.VarintType:
		v = e.varint()
	case protowire.BytesType:
		v = e.varint()
		length = v
	case protowire.Fixed32Type:
		length = 4
	case protowire.Fixed64Type:
		length = 8
	default:
		e.fail(errMalformed)
	}
	if e.err != nil || e.remaining() < end || length > uint64(e.remaining()-end) {
		e.fail(errMalformed)
		return nil, 0
	}
	if f := s.byNumber[number]; f != nil && wireType(f) == encoding {
		return f, v
	}
	for left := int(length); left > 0 && e.err == nil; {
		e.fill(1)
		n := min(left, len(e.in))
		e.in, left = e.in[n:], left-n
	}
	return nil, 0
}

// beginField ends the last field, if there is one, and writes the name of f.
func (e *encoder) beginField(f, last *schemaField) {
	if last != nil && last.repeated {
		e.out = append(e.out, ']')
	}
	if last != nil {
		e.out = append(e.out, ',')
	}
	e.out = append(e.out, f.label...)
	if f.repeated {
		e.out = append(e.out, '[')
	}
}

// value converts one value. The argument v is the value itself or its length.
func (e *encoder) value(f *schemaField, v uint64) {
	switch f.kind {
	case protoreflect.MessageKind:
		e.message(f.message, int(v))
	case protoreflect.BytesKind:
		e.bytes(int(v))
	case protoreflect.StringKind:
		e.string(int(v))
	case protoreflect.BoolKind:
		e.out = strconv.AppendBool(e.out, v != 0)
	case protoreflect.Int32Kind:
		e.out = strconv.AppendInt(e.out, int64(int32(v)), 10)
	case protoreflect.Uint32Kind:
		e.out = strconv.AppendUint(e.out, uint64(uint32(v)), 10)
	case protoreflect.Int64Kind:
		e.out = append(strconv.AppendInt(append(e.out, '"'), int64(v), 10), '"')
	case protoreflect.Uint64Kind:
		e.out = append(strconv.AppendUint(append(e.out, '"'), v, 10), '"')
	default:
		if known := f.enum.ByNumber(protoreflect.EnumNumber(v)); known != nil {
			e.out = append(append(append(e.out, '"'), known.Name()...), '"')
		} else {
			e.out = strconv.AppendInt(e.out, int64(int32(v)), 10)
		}
	}
}

func (e *encoder) bytes(left int) {
	e.out = append(e.out, '"')
	for left > 0 && e.err == nil {
		e.makeSpace()
		e.fill(3)
		n := min(left, len(e.in), (cap(e.out)-len(e.out)-1)/4*3)
		if n < left { // base64 pads any piece that is not a multiple of three bytes
			n -= n % 3
		}
		e.out = base64.StdEncoding.AppendEncode(e.out, e.in[:n])
		e.in, left = e.in[n:], left-n
	}
	e.out = append(e.out, '"')
}

// shortEscapes holds the characters that JSON escapes with a letter.
var shortEscapes = map[rune]string{'"': `\"`, '\\': `\\`, '\b': `\b`, '\f': `\f`, '\n': `\n`, '\r': `\r`, '\t': `\t`}

// string converts a string. Invalid UTF-8 becomes U+FFFD.
func (e *encoder) string(left int) {
	e.out = append(e.out, '"')
	for left > 0 && e.err == nil {
		e.makeSpace()
		e.fill(utf8.UTFMax)
		r, n := utf8.DecodeRune(e.in[:min(left, len(e.in))])
		e.in, left = e.in[n:], left-n
		switch escape, short := shortEscapes[r]; {
		case short:
			e.out = append(e.out, escape...)
		case r < ' ', e.escapeHTML && (r == '<' || r == '>' || r == '&' || r == '\u2028' || r == '\u2029'):
			e.out = fmt.Appendf(e.out, `\u%04x`, r)
		default:
			e.out = utf8.AppendRune(e.out, r)
		}
	}
	e.out = append(e.out, '"')
}
