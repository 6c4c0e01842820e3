package e2e

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
)

// rawCodec sends and receives messages as bytes, so that a test can send invalid ones.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) ([]byte, error) {
	b, ok := v.(*[]byte)
	if !ok {
		return nil, errors.New("not bytes")
	}
	return *b, nil
}

func (rawCodec) Unmarshal(data []byte, v any) error {
	b, ok := v.(*[]byte)
	if !ok {
		return errors.New("not bytes")
	}
	*b = append([]byte(nil), data...)
	return nil
}

// rawCall makes a call whose request and response are raw bytes.
func rawCall(ctx context.Context, c *grpc.ClientConn, method string, request []byte) (resp []byte, err error) {
	err = c.Invoke(ctx, method, &request, &resp, grpc.ForceCodec(rawCodec{}))
	return resp, err
}

// statusOf returns the status of a failed call.
func statusOf(err error) (*status.Status, bool) {
	if err == nil {
		return nil, false
	}
	return status.FromError(err)
}

// wantStatus checks the code and text of an error.
func wantStatus(t *testing.T, what string, err error, code codes.Code, text string) {
	t.Helper()
	if s, ok := statusOf(err); !ok || s.Code() != code || s.Message() != text {
		t.Errorf("%s: %v, want %v %q", what, err, code, text)
	}
}

// fields encodes a message from strings, bytes and nested messages with their field numbers.
type fields []byte

func (f fields) bytes(n protowire.Number, b []byte) fields {
	return protowire.AppendBytes(protowire.AppendTag(f, n, protowire.BytesType), b)
}

func (f fields) text(n protowire.Number, s string) fields { return f.bytes(n, []byte(s)) }

func (f fields) int(n protowire.Number, v int64) fields {
	return protowire.AppendVarint(protowire.AppendTag(f, n, protowire.VarintType), uint64(v))
}

// field returns a length-delimited field of a response.
func field(t *testing.T, message []byte, want protowire.Number) []byte {
	t.Helper()
	for rest := message; len(rest) > 0; {
		n, typ, size := protowire.ConsumeTag(rest)
		if size < 0 {
			t.Fatalf("malformed field tag in message %x", message)
		}
		rest = rest[size:]
		if n == want && typ == protowire.BytesType {
			b, _ := protowire.ConsumeBytes(rest)
			return b
		}
		size = protowire.ConsumeFieldValue(n, typ, rest)
		if size < 0 {
			t.Fatalf("malformed field value in message %x", message)
		}
		rest = rest[size:]
	}
	return nil
}
