package proxy

import (
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// bytesMessage is an encoded message, which consists of head followed by b. Only watch responses have a head, so that
// they can share the rest. Neither slice is ever modified.
type bytesMessage struct{ head, b []byte }

func (m *bytesMessage) size() int { return len(m.head) + len(m.b) }

// messageSource is a grpcserver.Source that reads a bytesMessage.
type messageSource bytesMessage

// Read implements grpcserver.Source. The server never reads beyond the size that it was given.
func (s *messageSource) Read(dst []byte) (int, error) {
	head := copy(dst, s.head)
	rest := copy(dst[head:], s.b)
	s.head, s.b = s.head[head:], s.b[rest:]
	return head + rest, nil
}

// Close implements grpcserver.Source.
func (*messageSource) Close() {}

// codec encodes messages as protobuf, except for a bytesMessage, which it passes through.
type codec struct{}

// Name is the content subtype.
func (codec) Name() string { return "proto" }

// Marshal implements encoding.CodecV2.
func (codec) Marshal(v any) (mem.BufferSlice, error) {
	m, err := encode(v)
	if err != nil {
		return nil, err
	}
	if len(m.head) > 0 {
		return mem.BufferSlice{mem.SliceBuffer(m.head), mem.SliceBuffer(m.b)}, nil
	}
	return mem.BufferSlice{mem.SliceBuffer(m.b)}, nil
}

// Unmarshal implements encoding.CodecV2.
func (codec) Unmarshal(data mem.BufferSlice, v any) error { return decode(data.Materialize(), v) }

// encode encodes a message. It does not copy a message that was never decoded (see call.undecoded).
func encode(v any) (*bytesMessage, error) {
	switch m := v.(type) {
	case *bytesMessage:
		return m, nil
	case proto.Message:
		unknown := m.ProtoReflect().GetUnknown()
		if len(unknown) > 0 && len(unknown) == proto.Size(m) {
			return &bytesMessage{b: unknown}, nil
		}
		b, err := proto.Marshal(m)
		return &bytesMessage{b: b}, err
	}
	return nil, fmt.Errorf("cannot encode %T", v)
}

// decode decodes b into v, which may keep b.
func decode(b []byte, v any) error {
	switch m := v.(type) {
	case *bytesMessage:
		m.b = b
		return nil
	case proto.Message:
		return proto.Unmarshal(b, m)
	}
	return fmt.Errorf("cannot decode into %T", v)
}

// decodeOrStatus is like decode, but fails with the status that grpc-go uses.
func decodeOrStatus(b []byte, v any) error {
	if err := decode(b, v); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// structBytes is the approximate size of a decoded message, without its keys and values.
const structBytes = 160

// decodedBytes estimates the memory that decoding b into v allocates. That can be 80 times the size of b, because an
// empty message within another one takes only two bytes.
func decodedBytes(b []byte, v any) int {
	m, ok := v.(proto.Message)
	if !ok {
		return 0
	}
	return len(b) + fieldOverhead(b, m.ProtoReflect().Descriptor().Fields(), 0)
}

// fieldOverhead returns how much more memory the fields in b take once they are decoded. It stops where decoding
// would fail.
func fieldOverhead(b []byte, fields protoreflect.FieldDescriptors, depth int) (bytes int) {
	const usualDepth, frameBytes = 8, 2 << 10 // deeper messages make the goroutine's stack grow
	if depth > usualDepth {
		bytes = frameBytes
	}
	for len(b) > 0 && depth < protowire.DefaultRecursionLimit {
		number, wireType, n := protowire.ConsumeField(b)
		if n < 0 {
			break
		}
		if field := fields.ByNumber(number); field != nil && wireType == protowire.BytesType {
			_, _, tagBytes := protowire.ConsumeTag(b)
			value, _ := protowire.ConsumeBytes(b[tagBytes:])
			switch {
			case field.Message() != nil:
				bytes += structBytes + fieldOverhead(value, field.Message().Fields(), depth+1)
			case field.IsList():
				bytes += 24 + 3*len(value) // a slice header, or packed enums of four bytes each
			}
		}
		b = b[n:]
	}
	return bytes
}
