package kubetypes

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
)

// encoded is one occurrence of a field. Its zero value decodes to the zero value of any type.
type encoded struct {
	number uint64
	bytes  []byte
}

func (e encoded) isZero() bool { return e.number == 0 && len(e.bytes) == 0 }

// message maps each field number to the occurrences of that field.
type message map[protowire.Number][]encoded

// last returns the last occurrence of a field, which is the one that counts unless the field is repeated.
func (m message) last(n protowire.Number) encoded {
	if all := m[n]; len(all) > 0 {
		return all[len(all)-1]
	}
	return encoded{}
}

// split finds the fields of an encoded message. The returned fields alias b.
func split(b []byte) (message, error) {
	m := message{}
	for fields := 0; len(b) > 0; fields++ {
		if fields > MaxValues {
			return nil, errTooLarge
		}
		number, wireType, n := protowire.ConsumeTag(b)
		if n < 0 {
			return nil, errDamaged
		}
		b = b[n:]
		var e encoded
		switch wireType {
		case protowire.VarintType:
			e.number, n = protowire.ConsumeVarint(b)
		case protowire.Fixed64Type:
			e.number, n = protowire.ConsumeFixed64(b)
		case protowire.BytesType:
			e.bytes, n = protowire.ConsumeBytes(b)
		default:
			n = -1
		}
		if n < 0 {
			return nil, errDamaged
		}
		m[number], b = append(m[number], e), b[n:]
	}
	return m, nil
}

// protobuf decodes the envelope runtime.Unknown: {1: {1: API version, 2: kind}, 2: object}.
func (d *decoder) protobuf(b []byte) (any, error) {
	if err := checkSize(b); err != nil {
		return nil, err
	}
	envelope, err := split(b)
	if err != nil {
		return nil, err
	}
	head, err := split(envelope.last(1).bytes)
	if err != nil || envelope[2] == nil {
		return nil, errDamaged
	}
	version, kind := string(head.last(1).bytes), string(head.last(2).bytes)
	name, ok := loadSchema().kinds[[2]string{version, kind}]
	if !ok {
		return nil, fmt.Errorf("the kind %.80q of %.80q is not known: read it with kubectl", kind, version)
	}
	m, err := split(envelope.last(2).bytes)
	if err != nil {
		return nil, err
	}
	fields, err := d.fields(name, m, 0)
	if err != nil {
		return nil, err
	}
	fields["apiVersion"], fields["kind"] = version, kind
	return fields, nil
}

// fields decodes a message into the form that encoding/json would produce for its Go type. It modifies m.
func (d *decoder) fields(name string, m message, depth int) (map[string]any, error) {
	out := map[string]any{}
	for _, f := range loadSchema().messages[name] {
		if f.omitEmpty && (m[f.number] == nil || f.shape == "" && m.last(f.number).isZero()) {
			delete(m, f.number)
			continue
		}
		v, err := d.field(f, m, depth+1)
		if err != nil {
			return nil, err
		}
		delete(m, f.number)
		if inner, _ := v.(map[string]any); f.inline {
			maps.Copy(out, inner)
		} else {
			out[f.name] = v
		}
	}
	for number := range m {
		if !m.last(number).isZero() {
			d.unknownFields++
		}
	}
	return out, nil
}

func (d *decoder) field(f field, m message, depth int) (any, error) {
	all := m[f.number]
	switch {
	case all == nil && (f.shape != "" || f.typ == "bytes"):
		return nil, nil
	case f.shape == list:
		return d.list(f.typ, all, depth)
	case f.shape == dictionary:
		return d.dictionary(f.typ, all, depth)
	}
	return d.value(f.typ, m.last(f.number), depth)
}

func (d *decoder) list(typ string, all []encoded, depth int) (_ any, err error) {
	out := make([]any, len(all))
	for i, e := range all {
		if out[i], err = d.value(typ, e, depth+1); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func (d *decoder) dictionary(typ string, all []encoded, depth int) (any, error) {
	out := map[string]any{}
	for _, e := range all {
		entry, err := split(e.bytes)
		if err != nil {
			return nil, err
		}
		v, err := d.value(typ, entry.last(2), depth+1)
		if err != nil {
			return nil, err
		}
		if err := set(out, text(entry.last(1).bytes), v); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// value decodes one value of the given schema type.
func (d *decoder) value(typ string, e encoded, depth int) (any, error) {
	if err := d.count(depth); err != nil {
		return nil, err
	}
	isNumber := typ == "bool" || typ == "int" || typ == "float"
	if isNumber && e.bytes != nil || !isNumber && e.number != 0 {
		return nil, errDamaged
	}
	switch typ {
	case "bool":
		return e.number != 0, nil
	case "int":
		return int64(e.number), nil
	case "float":
		return number(math.Float64frombits(e.number))
	case "string":
		return text(e.bytes), nil
	case "bytes":
		return base64.StdEncoding.EncodeToString(e.bytes), nil
	}
	m, err := split(e.bytes)
	if err != nil {
		return nil, err
	}
	return d.message(typ, m, depth)
}

// message decodes a message. The switch handles the types that have a custom JSON form.
func (d *decoder) message(typ string, m message, depth int) (any, error) {
	first, second := m.last(1), m.last(2)
	pkg, name, _ := strings.Cut(typ, ":")
	if name == "" {
		return d.fields(typ, m, depth)
	}
	props := pkg + ".JSONSchemaProps"
	switch name {
	case "Time":
		return timestamp(m, time.RFC3339), nil
	case "MicroTime":
		return timestamp(m, "2006-01-02T15:04:05.000000Z07:00"), nil
	case "Quantity":
		return cmp.Or(text(first.bytes), "0"), nil
	case "IntOrString":
		if first.number == 0 {
			return int64(second.number), nil
		}
		return text(m.last(3).bytes), nil
	case "RawExtension", "FieldsV1", "JSON":
		return d.embedded(first.bytes, depth)
	case "ExtraValue", "AttestationValue":
		return d.list("string", m[1], depth)
	case "JSONSchemaPropsOrBool":
		if m[2] != nil {
			return d.value(props, second, depth)
		}
		return first.number != 0, nil
	case "JSONSchemaPropsOrArray", "JSONSchemaPropsOrStringArray":
		if m[2] == nil {
			return d.field(field{number: 1, shape: pointer, typ: props}, m, depth)
		}
		if name == "JSONSchemaPropsOrArray" {
			return d.list(props, m[2], depth)
		}
		return d.list("string", m[2], depth)
	}
	return nil, fmt.Errorf("the JSON form of %s is not known", typ)
}

func timestamp(m message, layout string) any {
	if len(m) == 0 {
		return nil
	}
	return time.Unix(int64(m.last(1).number), int64(m.last(2).number)).UTC().Format(layout)
}

// embedded decodes a JSON or CBOR document that is stored in a bytes field.
func (d *decoder) embedded(b []byte, depth int) (any, error) {
	switch {
	case len(b) == 0:
		return nil, nil
	case bytes.HasPrefix(b, []byte(cborPrefix)):
		return d.cbor(b, depth)
	}
	return d.json(b, depth)
}
