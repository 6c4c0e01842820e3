package rpc

import (
	"fmt"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/bufpool"
	"keelson/internal/base/safetext"
	"keelson/internal/base/wire"
)

// Codec encodes and decodes messages. Hot requests have their own UnmarshalWire. Frames are sent
// without a copy. All other messages use package proto. Codec implements grpc's encoding.CodecV2
// with the name "proto".
type Codec struct {
	observer Observer
}

// NewCodec makes a codec that reports message sizes to o, which may be nil.
func NewCodec(o Observer) Codec { return Codec{observer: orDiscard(o)} }

// Name is the content subtype.
func (Codec) Name() string { return "proto" }

// wireRequest is a request with its own decoder. The request retains the bytes that it was decoded from.
type wireRequest interface {
	UnmarshalWire(b []byte) error
}

// unaryRequest is what a unary method decodes into. It captures the decoding error, because grpc-go
// would report it with a different text from the one that etcd's clients know.
type unaryRequest struct {
	into any
	err  error
}

// Unmarshal decodes data into v. The memory of data is reused afterward, so a request that retains its
// bytes gets a copy. That is the only copy made between the socket and the raft entry.
func (c Codec) Unmarshal(data mem.BufferSlice, v any) error {
	c.observer.BytesReceived(data.Len())
	if unary, ok := v.(*unaryRequest); ok {
		unary.err = decode(data, unary.into)
		return nil
	}
	return decode(data, v)
}

func decode(data mem.BufferSlice, v any) error {
	switch m := v.(type) {
	case wireRequest:
		return m.UnmarshalWire(data.Materialize())
	case proto.Message:
		buf := data.MaterializeToBuffer(bufpool.Pool)
		defer buf.Free()
		return proto.Unmarshal(buf.ReadOnlyData(), m)
	}
	return fmt.Errorf("cannot decode into %T: neither a wire request nor a proto message", v)
}

// Marshal encodes v. The buffer of a frame belongs to the transport from now on, which returns it
// to the pool when the bytes are written. The frame must not be used again.
//
// The strings in responses of keelson.v1.Operations end up on terminals, so they are always escaped.
// Strings in etcd's API are escaped only if the response could not be encoded otherwise.
func (c Codec) Marshal(v any) (mem.BufferSlice, error) {
	switch m := v.(type) {
	case *wire.Frame:
		c.observer.BytesSent(len(m.Bytes()))
		return mem.BufferSlice{m.Buffer()}, nil
	case proto.Message:
		if isOperations(m) {
			return c.marshal(safetext.Message(m))
		}
		out, err := c.marshal(m)
		if err != nil { // a string is not valid UTF-8
			return c.marshal(safetext.Message(m))
		}
		return out, nil
	}
	return nil, fmt.Errorf("cannot encode %T: neither a frame nor a proto message", v)
}

func (c Codec) marshal(m proto.Message) (mem.BufferSlice, error) {
	size := proto.Size(m)
	buf := wire.GetBuffer(size)
	out, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(*buf, m)
	if err != nil {
		wire.PutBuffer(buf)
		return nil, err
	}
	*buf = out
	c.observer.BytesSent(size)
	return mem.BufferSlice{mem.NewBuffer(buf, bufpool.Pool)}, nil
}

// isOperations reports whether m is a request or response of keelson.v1.Operations.
func isOperations(m proto.Message) bool {
	file := m.ProtoReflect().Descriptor().ParentFile()
	return file.Package() == keelsonv1.File_api_keelson_v1_operations_proto.Package()
}
