package jsongateway

import (
	"errors"
	"io"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// errTooLong is returned for a JSON object that exceeds the size limit.
var errTooLong = errors.New("a JSON object in the request is too long")

// marshaler implements etcd's JSON mapping: it uses the field names from the .proto files, omits zero
// values and ignores unknown fields. It also limits the size of objects.
type marshaler struct {
	runtime.HTTPBodyMarshaler
	limit int
	slots slots
}

var jsonOptions = protojson.MarshalOptions{UseProtoNames: true}

func newMarshaler(limit int) *marshaler {
	return &marshaler{
		limit: limit,
		slots: newSlots(),
		HTTPBodyMarshaler: runtime.HTTPBodyMarshaler{Marshaler: &runtime.JSONPb{
			MarshalOptions:   jsonOptions,
			UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
		}},
	}
}

// Marshal implements runtime.Marshaler.
func (m *marshaler) Marshal(v any) ([]byte, error) {
	response, unary := v.(proto.Message)
	if chunk, ok := v.(map[string]any); ok { // one message of a streamed response
		response, _ = chunk["result"].(proto.Message)
	}
	size := proto.Size(response)
	slot := m.slots.take(size)
	defer slot.release()
	if unary && size >= hugeBytes { // a buffer that grows step by step would take five times the memory
		return jsonOptions.MarshalAppend(make([]byte, 0, size+size/2), response)
	}
	return m.HTTPBodyMarshaler.Marshal(v)
}

// NewDecoder implements runtime.Marshaler.
func (m *marshaler) NewDecoder(r io.Reader) runtime.Decoder {
	b := &objectReader{from: r, of: m}
	counted, _ := r.(*body)
	d := m.HTTPBodyMarshaler.NewDecoder(b)
	return runtime.DecoderFunc(func(v any) error {
		if counted != nil {
			counted.begin()
			defer counted.finishObject()
		}
		b.read = 0
		defer b.slot.release()
		return d.Decode(v)
	})
}

// objectReader feeds an object to a decoder in pieces, up to the limit. It holds a slot between calls to
// Read, because that is when the decoder uses the CPU.
type objectReader struct {
	from io.Reader
	of   *marshaler
	read int // bytes of the current object read so far
	slot slot
}

func (b *objectReader) Read(p []byte) (int, error) {
	b.slot.release()
	if b.read >= b.of.limit {
		return 0, errTooLong
	}
	n, err := b.from.Read(p[:min(len(p), b.of.limit-b.read, pieceBytes)])
	b.read += n
	b.slot = b.of.slots.take(b.read)
	return n, err
}
