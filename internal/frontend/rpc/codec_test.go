package rpc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
)

// TestCodecCopies checks that a request gets a copy of its bytes, because the transport reuses its read buffer.
func TestCodecCopies(t *testing.T) {
	in := []byte{0x0a, 1, 'k', 0x12, 1, 'v'}
	var put wire.PutRequest
	if err := NewCodec(
		nil,
	).Unmarshal(
		mem.BufferSlice{mem.SliceBuffer(in[:4]), mem.SliceBuffer(in[4:])},
		&put,
	); err != nil {
		t.Fatal(err)
	}
	clear(in)
	if string(put.Key) != "k" || string(put.Value) != "v" || len(put.Raw) != 6 {
		t.Errorf("request after its input was cleared = %+v, want key k, value v and 6 raw bytes", put)
	}
}

func TestCodecMarshal(t *testing.T) {
	c := NewCodec(nil)
	small := &pb.StatusResponse{Version: "3.7.1"}
	large := &pb.SnapshotResponse{Blob: bytes.Repeat([]byte{'x'}, 40000)}
	for _, m := range []proto.Message{small, large} {
		want, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		got, err := c.Marshal(m)
		if err != nil || !bytes.Equal(got.Materialize(), want) {
			t.Errorf("%d bytes: differs, %v", len(want), err)
		}
		got.Free()
	}
	if _, err := c.Marshal("text"); err == nil {
		t.Error("Marshal of a string succeeded, want an error")
	}
	if err := c.Unmarshal(nil, new(int)); err == nil {
		t.Error("Unmarshal into an int succeeded, want an error")
	}
}

func TestStatusOfEveryRejection(t *testing.T) {
	for _, e := range errs.All() {
		wrapped := fmt.Errorf("range [a, b): %w", e)
		wantStatus(t, toStatus(wrapped).Err(), codes.Code(e.Code), e.Text)
	}
}

func TestStatusOfOthers(t *testing.T) {
	cases := []struct {
		err  error
		code codes.Code
		text string
	}{
		{errors.New("something else"), codes.Unknown, "something else"},
		{context.Canceled, codes.Canceled, "context canceled"},
		{fmt.Errorf("wait: %w", context.DeadlineExceeded), codes.DeadlineExceeded, "context deadline exceeded"},
		{status.Error(codes.Aborted, "as it is"), codes.Aborted, "as it is"},
		{errs.New(errs.NotFound, "made up"), codes.NotFound, "made up"},
	}
	for _, c := range cases {
		wantStatus(t, toStatus(c.err).Err(), c.code, c.text)
	}
}
