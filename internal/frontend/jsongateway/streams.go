package jsongateway

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"keelson/internal/server/caller"
)

// The server shares a large event between its watchers, but each JSON stream needs its own copies. So the
// server announces the size of a large message, and the stream waits for memory before it receives
// the message. Until then, flow control keeps the message at the server.

// NewStream implements grpc.ClientConnInterface.
func (calls) NewStream(
	ctx context.Context,
	desc *grpc.StreamDesc,
	method string,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	b := ctx.Value(bodyKey{}).(*body)
	b.from.spoiled.Store(true) // most streams end by cancellation
	s := &stream{ctx: ctx, body: b, codec: sizeCodec{CodecV2: encoding.GetCodecV2("proto")}}
	var err error
	s.ClientStream, err = b.from.NewStream(metadata.AppendToOutgoingContext(ctx, caller.MetaAnnounceSizes, "true"),
		desc, method, append(opts, grpc.ForceCodecV2(&s.codec))...)
	if err != nil {
		return nil, err
	}
	return s, nil
}

// stream receives messages within the budget.
type stream struct {
	grpc.ClientStream
	ctx   context.Context
	body  *body
	codec sizeCodec
}

// RecvMsg implements grpc.ClientStream. It first releases the memory of the previous message, which has
// been written by now.
func (s *stream) RecvMsg(m any) error {
	s.body.releaseResponse()
	for {
		if err := s.ClientStream.RecvMsg(m); err != nil || s.codec.announced == 0 {
			return err
		}
		if err := s.body.awaitResponse(s.ctx, int64(s.codec.announced)); err != nil {
			return status.FromContextError(err).Err()
		}
	}
}

// sizeCodec is a codec that records size announcements instead of decoding them as messages.
type sizeCodec struct {
	encoding.CodecV2
	announced int // the size that the last message announced, or 0 if it was an ordinary message
}

// Name implements encoding.CodecV2, see responseCodec.
func (*sizeCodec) Name() string { return "" }

// Unmarshal implements encoding.CodecV2.
func (c *sizeCodec) Unmarshal(data mem.BufferSlice, v any) error {
	c.announced = 0
	if data.Len() == caller.AnnouncementBytes {
		c.announced = caller.Announced(data.Materialize())
	}
	if c.announced > 0 {
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}
