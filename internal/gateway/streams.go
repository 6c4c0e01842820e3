package gateway

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"keelson/internal/caller"
)

// The server shares a large event between its watchers, but each JSON stream needs copies. So the
// server announces the size of a large message, and the stream waits for memory before it receives
// the message. Until then flow control keeps it at the server.

// One client may hold 1/streamShare of the memory for streams. A message that is larger than a limit
// waits until it is the only one.
const streamShare = 4

// NewStream implements grpc.ClientConnInterface.
func (calls) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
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

// RecvMsg implements grpc.ClientStream. The previous message is written, so its memory is released.
func (s *stream) RecvMsg(m any) error {
	s.body.releaseStreamed()
	for {
		if err := s.ClientStream.RecvMsg(m); err != nil || s.codec.announced == 0 {
			return err
		}
		if err := s.body.awaitStreamed(s.ctx, int64(s.codec.announced)); err != nil {
			return status.FromContextError(err).Err()
		}
	}
}

// sizeCodec notes announcements instead of decoding them.
type sizeCodec struct {
	encoding.CodecV2
	announced int // by the last message; 0: it was no announcement
}

// Name implements encoding.CodecV2, see answerCodec.
func (*sizeCodec) Name() string { return "" }

// Unmarshal implements encoding.CodecV2.
func (c *sizeCodec) Unmarshal(data mem.BufferSlice, v any) error {
	if c.announced = 0; data.Len() == caller.AnnouncementBytes {
		c.announced = caller.Announced(data.Materialize())
	}
	if c.announced > 0 {
		return nil
	}
	return c.CodecV2.Unmarshal(data, v)
}

// streamPool is memory for the messages of all streams.
type streamPool struct {
	*semaphore.Weighted
	waiting atomic.Int64 // streams
}

// streamedMessage is what a stream holds for the message that it sends.
type streamedMessage struct {
	pool       *streamPool // nil: none
	own, bytes int64       // of its connection's memory, and of the pool
	writeUntil time.Time
}

// leastRate is in bytes a second, see writeDeadline.
const leastRate = 1 << 20

// awaitStreamed waits until the stream may hold a message of n bytes. Messages up to budget.little
// do not wait for longer ones of other clients.
func (b *body) awaitStreamed(ctx context.Context, n int64) error {
	m := streamedMessage{pool: &b.budget.streamed, own: min(n, b.budget.total/streamShare), bytes: min(n, b.budget.total)}
	if n > b.budget.little {
		m.pool = &b.budget.streamedHuge
	}
	if err := b.from.streamed.Acquire(ctx, m.own); err != nil {
		return err
	}
	if !m.pool.TryAcquire(m.bytes) {
		m.pool.waiting.Add(1)
		defer m.pool.waiting.Add(-1)
		if err := m.pool.Acquire(ctx, m.bytes); err != nil {
			b.from.streamed.Release(m.own)
			return err
		}
	}
	m.writeUntil = b.budget.clock.Now().Add(stallTime + time.Duration(n/leastRate)*time.Second)
	b.streamed = m
	return nil
}

func (b *body) releaseStreamed() {
	if m := b.streamed; m.pool != nil {
		m.pool.Release(m.bytes)
		b.from.streamed.Release(m.own)
		b.streamed = streamedMessage{}
	}
}

// writeDeadline returns the deadline for the next piece of an answer. While other streams wait for
// its memory, a message must be read at leastRate.
func (b *body) writeDeadline() time.Time {
	stall := b.budget.clock.Now().Add(stallTime)
	if m := &b.streamed; m.pool != nil && m.pool.waiting.Load() > 0 && m.writeUntil.Before(stall) {
		return m.writeUntil
	}
	return stall
}
