package wire

import (
	"errors"
	"io"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// UnmarshalLenient decodes a message that etcd 3.5 or 3.6 may have written. Their protobuf library
// accepts two things from clients that proto.Unmarshal rejects, and passes them on to the raft log
// and the database: strings that are not valid UTF-8, and unknown fields that are malformed, for
// example with a number that is out of range. UnmarshalLenient keeps such strings and drops such
// fields. The message must have no maps and no packed fields.
func UnmarshalLenient(b []byte, m proto.Message) error {
	if proto.Unmarshal(b, m) == nil {
		return nil
	}
	proto.Reset(m)
	return mergeLenient(b, m.ProtoReflect(), maxDepth)
}

func mergeLenient(b []byte, m protoreflect.Message, depth int) error {
	if depth == 0 {
		return errTooDeep{}
	}
	for len(b) > 0 {
		num, typ, tagBytes := protowire.ConsumeTag(b)
		if errors.Is(protowire.ParseError(tagBytes), io.ErrUnexpectedEOF) {
			return errMalformed{}
		}
		field := m.Descriptor().Fields().ByNumber(num)
		if field == nil {
			return nil // etcd writes the unknown fields of a message after all known ones
		}
		n := protowire.ConsumeFieldValue(num, typ, b[tagBytes:])
		if n < 0 {
			return errMalformed{}
		}
		value, _ := protowire.ConsumeBytes(b[tagBytes:]) // used only if typ is BytesType
		var err error
		switch isBytes := typ == protowire.BytesType; {
		case isBytes && field.Kind() == protoreflect.StringKind && field.IsList():
			m.Mutable(field).List().Append(protoreflect.ValueOfString(string(value)))
		case isBytes && field.Kind() == protoreflect.StringKind:
			m.Set(field, protoreflect.ValueOfString(string(value)))
		case isBytes && field.Kind() == protoreflect.MessageKind && field.IsList():
			err = mergeLenient(value, m.Mutable(field).List().AppendMutable().Message(), depth-1)
		case isBytes && field.Kind() == protoreflect.MessageKind:
			err = mergeLenient(value, m.Mutable(field).Message(), depth-1)
		default:
			err = proto.UnmarshalOptions{Merge: true}.Unmarshal(b[:tagBytes+n], m.Interface())
		}
		if err != nil {
			return err
		}
		b = b[tagBytes+n:]
	}
	return nil
}

// DropUnknownFields re-encodes a request of the given kind without the malformed unknown fields
// that UnmarshalLenient drops, so that the UnmarshalWire methods accept it.
func DropUnknownFields(kind Kind, body []byte) ([]byte, error) {
	m := newRequest(kind)
	if m == nil {
		return nil, errMalformed{}
	}
	if err := UnmarshalLenient(body, m); err != nil {
		return nil, err
	}
	return proto.Marshal(m)
}
