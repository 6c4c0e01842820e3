package jsongateway

import (
	"bytes"
	"encoding/base64"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// decodeDirect converts one JSON object to the wire format, if it is written as clients ordinarily write requests.
// For anything else, such as unknown or duplicate fields, nulls, most escapes and all errors, it returns false.
// The caller then uses protojson, which defines the result and the error messages.
func decodeDirect(s *schema, text []byte) ([]byte, bool) {
	d := decoder{in: text, out: make([]byte, 0, len(text)*3/4+8)}
	ok := d.message(s, 0)
	d.skipSpace()
	return d.out, ok && len(d.in) == 0
}

// maxDirectDepth limits the nesting, because each level moves its content once to insert the length.
const maxDirectDepth = 12

// decoder is the state of decodeDirect. Its methods report whether they succeeded.
type decoder struct{ in, out []byte }

func (d *decoder) skipSpace() {
	for len(d.in) > 0 && (d.in[0] == ' ' || d.in[0] == '\n' || d.in[0] == '\t' || d.in[0] == '\r') {
		d.in = d.in[1:]
	}
}

// take consumes the given token if it comes next.
func (d *decoder) take(token string) bool {
	d.skipSpace()
	if len(d.in) < len(token) || string(d.in[:len(token)]) != token {
		return false
	}
	d.in = d.in[len(token):]
	return true
}

// quoted consumes the text between the next two quotes. The caller must reject text in which a quote is escaped.
func (d *decoder) quoted() (text []byte, ok bool) {
	if !d.take(`"`) {
		return nil, false
	}
	text, d.in, ok = bytes.Cut(d.in, []byte(`"`))
	return text, ok
}

func (d *decoder) message(s *schema, depth int) bool {
	if depth > maxDirectDepth || !d.take("{") {
		return false
	}
	if d.take("}") {
		return true
	}
	var seen uint64
	for {
		name, _ := d.quoted()
		f := s.byName[string(name)]
		if f == nil || seen&f.bit != 0 || !d.take(":") || !d.field(f, depth) {
			return false
		}
		seen |= f.bit
		if !d.take(",") {
			return d.take("}")
		}
	}
}

func (d *decoder) field(f *schemaField, depth int) bool {
	if !f.repeated {
		return d.value(f, depth)
	}
	if !d.take("[") {
		return false
	}
	if d.take("]") {
		return true
	}
	for d.value(f, depth) {
		if !d.take(",") {
			return d.take("]")
		}
	}
	return false
}

func (d *decoder) value(f *schemaField, depth int) bool {
	if wireType(f) == protowire.VarintType {
		v, ok := d.scalar(f)
		if v != 0 || f.presence {
			d.out = protowire.AppendVarint(protowire.AppendTag(d.out, f.number, protowire.VarintType), v)
		}
		return ok
	}
	tag := len(d.out)
	d.out = protowire.AppendTag(d.out, f.number, protowire.BytesType)
	start := len(d.out)
	var ok bool
	switch f.kind {
	case protoreflect.MessageKind:
		ok = d.message(f.message, depth+1)
	case protoreflect.BytesKind:
		ok = d.bytes()
	default:
		ok = d.string()
	}
	if len(d.out) == start && !f.presence {
		d.out = d.out[:tag]
		return ok
	}
	var length [10]byte
	d.out = slices.Insert(d.out, start, protowire.AppendVarint(length[:0], uint64(len(d.out)-start))...)
	return ok
}

// wireType returns how a supported field is encoded.
func wireType(f *schemaField) protowire.Type {
	if f.kind == protoreflect.MessageKind || f.kind == protoreflect.BytesKind || f.kind == protoreflect.StringKind {
		return protowire.BytesType
	}
	return protowire.VarintType
}

func (d *decoder) bytes() bool {
	text, ok := d.quoted()
	// Package base64 would skip line breaks, which JSON does not allow in a string.
	if !ok || bytes.IndexByte(text, '\n') >= 0 || bytes.IndexByte(text, '\r') >= 0 {
		return false
	}
	if bytes.IndexByte(text, '\\') >= 0 { // Lua's encoder, which APISIX uses, escapes slashes
		text = bytes.ReplaceAll(text, []byte(`\/`), []byte("/"))
	}
	var err error
	d.out, err = base64.StdEncoding.AppendDecode(d.out, text)
	return err == nil
}

func (d *decoder) string() bool {
	text, ok := d.quoted()
	d.out = append(d.out, text...)
	return ok && utf8.Valid(text) && !slices.ContainsFunc(text, func(c byte) bool { return c < ' ' || c == '\\' })
}

// scalar consumes a value that is encoded as a varint.
func (d *decoder) scalar(f *schemaField) (uint64, bool) {
	switch f.kind {
	case protoreflect.BoolKind:
		if d.take("true") {
			return 1, true
		}
		return 0, d.take("false")
	case protoreflect.EnumKind:
		return d.enum(f)
	case protoreflect.Int32Kind:
		return d.integer(math.MinInt32, math.MaxInt32)
	case protoreflect.Int64Kind:
		return d.integer(math.MinInt64, math.MaxInt64)
	case protoreflect.Uint32Kind:
		return d.integer(0, math.MaxUint32)
	case protoreflect.Uint64Kind:
		return d.integer(0, math.MaxUint64)
	default:
		return 0, false
	}
}

func (d *decoder) enum(f *schemaField) (uint64, bool) {
	d.skipSpace()
	if len(d.in) == 0 || d.in[0] != '"' {
		return d.integer(math.MinInt32, math.MaxInt32)
	}
	name, ok := d.quoted()
	value := f.enum.ByName(protoreflect.Name(name))
	if !ok || value == nil {
		return 0, false
	}
	return uint64(value.Number()), true
}

// integer consumes a decimal integer in the given range, with or without quotes.
func (d *decoder) integer(least int64, most uint64) (uint64, bool) {
	quoted := d.take(`"`)
	n := 0
	for n < len(d.in) && (d.in[n] >= '0' && d.in[n] <= '9' || d.in[n] == '-') {
		n++
	}
	text := d.in[:n]
	d.in = d.in[n:]
	if quoted {
		var closed bool
		d.in, closed = bytes.CutPrefix(d.in, []byte(`"`))
		if !closed {
			return 0, false
		}
	}
	digits, negative := bytes.CutPrefix(text, []byte("-"))
	if len(digits) == 0 || digits[0] == '0' && len(text) > 1 {
		return 0, false
	}
	if negative {
		v, err := strconv.ParseInt(string(text), 10, 64)
		return uint64(v), err == nil && v >= least
	}
	v, err := strconv.ParseUint(string(text), 10, 64)
	return v, err == nil && v <= most
}
