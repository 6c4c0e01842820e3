package jsongateway

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// schema describes a message in the form that the direct conversions of encode.go and decode.go need. They skip
// reflection and the decoded message, which cost more than the rest of a small request.
type schema struct {
	protoreflect.MessageType
	byNumber map[protoreflect.FieldNumber]*schemaField
	byName   map[string]*schemaField // by the name in the .proto file and by its camel-case form
}

// schemaField describes a field.
type schemaField struct {
	number   protoreflect.FieldNumber
	kind     protoreflect.Kind // 0 if the direct conversions do not support the field
	label    string            // the quoted name and a colon
	repeated bool
	presence bool // the field is encoded even if it has its zero value
	// bit identifies the field in a set of its message's fields. The fields of a oneof share a bit.
	bit     uint64
	message *schema
	enum    protoreflect.EnumValueDescriptors
}

// schemas holds the schemas that have been built, by message name.
type schemas map[protoreflect.FullName]*schema

// of returns the schema of a message, which may contain itself.
func (all schemas) of(d protoreflect.MessageDescriptor) *schema {
	if s := all[d.FullName()]; s != nil {
		return s
	}
	s := &schema{byNumber: map[protoreflect.FieldNumber]*schemaField{}, byName: map[string]*schemaField{}}
	all[d.FullName()] = s
	s.MessageType = dynamicpb.NewMessageType(d)
	if generated, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName()); err == nil {
		s.MessageType = generated
	}
	for i := range d.Fields().Len() {
		fd := d.Fields().Get(i)
		f := all.field(fd)
		s.byNumber[f.number], s.byName[fd.TextName()], s.byName[fd.JSONName()] = f, f, f
	}
	return s
}

func (all schemas) field(d protoreflect.FieldDescriptor) *schemaField {
	f := &schemaField{
		number:   d.Number(),
		label:    `"` + d.TextName() + `":`,
		repeated: d.IsList(),
		presence: d.HasPresence() || d.IsList(),
		bit:      1 << d.Index(),
	}
	if oneof := d.ContainingOneof(); oneof != nil {
		f.bit = 1 << oneof.Fields().Get(0).Index()
	}
	if f.bit == 0 || !isSupported(d) {
		return f
	}
	f.kind = d.Kind()
	if d.Message() != nil {
		f.message = all.of(d.Message())
	}
	if d.Enum() != nil {
		f.enum = d.Enum().Values()
	}
	return f
}

// isSupported reports whether a field is of a kind that etcd's API uses.
func isSupported(d protoreflect.FieldDescriptor) bool {
	const wellKnown = "google.protobuf" // these types have JSON forms of their own
	switch d.Kind() {
	case protoreflect.BytesKind, protoreflect.StringKind:
		return true
	case protoreflect.MessageKind:
		return !d.IsMap() && d.Message().ParentFile().Package() != wellKnown
	case protoreflect.EnumKind:
		return !d.IsList() && d.Enum().ParentFile().Package() != wellKnown
	case protoreflect.BoolKind, protoreflect.Int32Kind, protoreflect.Uint32Kind, protoreflect.Int64Kind,
		protoreflect.Uint64Kind:
		return !d.IsList()
	default:
		return false
	}
}

// isDirect reports whether an encoder can convert every message of this type as protojson does. All fields must
// be supported, and declared in the order of their numbers, which is their order on the wire. The seen argument
// holds the types that are being checked already.
func (s *schema) isDirect(seen map[*schema]bool) bool {
	if seen[s] {
		return true
	}
	seen[s] = true
	fields := s.Descriptor().Fields()
	var last protoreflect.FieldNumber
	for i := range fields.Len() {
		f := s.byNumber[fields.Get(i).Number()]
		if f.kind == 0 || f.number < last || f.message != nil && !f.message.isDirect(seen) {
			return false
		}
		last = f.number
	}
	return true
}
