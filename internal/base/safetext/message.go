package safetext

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Message returns a copy of m with Escape applied to every string field, at any depth. It does not
// modify m, which may be shared. Map fields are skipped, because no message that we send has one.
func Message(m proto.Message) proto.Message {
	m = proto.Clone(m)
	escapeFields(m.ProtoReflect())
	return m
}

func escapeFields(m protoreflect.Message) {
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		kind := field.Kind()
		switch {
		case field.IsMap() || kind != protoreflect.StringKind && kind != protoreflect.MessageKind:
		case field.IsList():
			list := v.List()
			for i := range list.Len() {
				list.Set(i, escapeValue(kind, list.Get(i)))
			}
		default:
			m.Set(field, escapeValue(kind, v))
		}
		return true
	})
}

// escapeValue escapes a string or a message.
func escapeValue(kind protoreflect.Kind, v protoreflect.Value) protoreflect.Value {
	if kind == protoreflect.StringKind {
		return protoreflect.ValueOfString(Escape(v.String()))
	}
	escapeFields(v.Message())
	return v
}
