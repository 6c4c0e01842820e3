package grpcserver

import (
	"bytes"
	"context"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"keelson/internal/base/bufpool"
	"keelson/internal/base/memory"
)

// serverStream is the grpc.ServerStream of a registered handler.
type serverStream struct {
	s   *stream
	srv *Server
	ctx context.Context
	// msg is the request of a method whose client sends one message. The read field is set once RecvMsg has
	// returned msg.
	msg  []byte
	read bool
	// The in field holds the messages of client-streaming methods. If it is nil, msg is used.
	in *registeredStream
}

// run calls the handler with its interceptor.
func (ss *serverStream) run(r *registration) error {
	if r.unary != nil {
		decode := func(v any) error { return ss.unmarshal(ss.msg, v) }
		reply, err := r.unary.Handler(r.impl, ss.ctx, decode, nil)
		if err != nil {
			return err
		}
		return ss.SendMsg(reply)
	}
	return r.stream.Handler(r.impl, ss)
}

// Context implements grpc.ServerStream.
func (ss *serverStream) Context() context.Context { return ss.ctx }

// SetHeader implements grpc.ServerStream.
func (ss *serverStream) SetHeader(md metadata.MD) error {
	if len(md) == 0 {
		return nil
	}
	if err := validMetadata(md); err != nil {
		return err
	}
	return transportStream{ss.s}.SetHeader(md)
}

// SendHeader implements grpc.ServerStream.
func (ss *serverStream) SendHeader(md metadata.MD) error {
	if err := validMetadata(md); err != nil {
		return err
	}
	return transportStream{ss.s}.SendHeader(md)
}

// SetTrailer implements grpc.ServerStream.
func (ss *serverStream) SetTrailer(md metadata.MD) {
	_ = transportStream{ss.s}.SetTrailer(md) // grpc.ServerStream returns no error here
}

// SendMsg implements grpc.ServerStream. It blocks while too much data is queued for the client.
func (ss *serverStream) SendMsg(m any) error {
	var data mem.BufferSlice
	if m != nil {
		var err error
		if data, err = ss.srv.cfg.Codec.Marshal(m); err != nil {
			return status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
		}
	}
	var buf mem.Buffer
	if len(data) == 1 {
		buf = data[0]
	} else {
		buf = data.MaterializeToBuffer(bufpool.Pool)
		data.Free()
	}
	return ss.send(buf)
}

// send queues a message and takes over the caller's reference to buf.
func (ss *serverStream) send(buf mem.Buffer) error {
	c := ss.s.conn
	if err := ss.awaitQueueSpace(buf.Len()); err != nil {
		buf.Free()
		return err
	}
	c.mu.Lock()
	defer c.unlockAndNotify()
	if ss.s.state.closed || ss.s.response.ended {
		buf.Free()
		return status.FromContextError(ss.ctx.Err()).Err()
	}
	if ss.s.state.prepaid && buf.Len() > sendAheadBytes {
		ss.s.sendSharedLocked(buf.Len(), bytes.NewReader(buf.ReadOnlyData())) // the garbage collector frees buf
	} else {
		ss.s.sendLocked(buf.ReadOnlyData(), buf)
	}
	c.wakeLocked()
	return nil
}

// awaitQueueSpace blocks until the stream can take another message. It charges the n bytes of that message meanwhile.
func (ss *serverStream) awaitQueueSpace(n int) error {
	c := ss.s.conn
	c.mu.Lock()
	mayWait := ss.s.queuedBytes() > 0
	c.mu.Unlock()
	if mayWait {
		c.memory.Add(memory.Responses, n)
		defer c.memory.Add(memory.Responses, -n)
	}
	return ss.s.awaitQueueSpace()
}

// RecvMsg implements grpc.ServerStream.
func (ss *serverStream) RecvMsg(m any) error {
	if ss.in != nil {
		msg, err := ss.in.receive()
		if err != nil {
			return err
		}
		return ss.unmarshal(msg, m)
	}
	if ss.read {
		return io.EOF
	}
	ss.read = true
	return ss.unmarshal(ss.msg, m)
}

func (ss *serverStream) unmarshal(msg []byte, v any) error {
	if err := ss.srv.cfg.Codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(msg)}, v); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

// transportStream is the grpc.ServerTransportStream in the context of a handler. grpc.SetHeader and
// similar functions use it.
type transportStream struct{ s *stream }

// Method implements grpc.ServerTransportStream.
func (t transportStream) Method() string { return t.s.headers.path }

// SetHeader implements grpc.ServerTransportStream.
func (t transportStream) SetHeader(md metadata.MD) error {
	c := t.s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.s.response.headersSent || t.s.response.ended || t.s.state.closed {
		return errHeadersSent
	}
	t.s.response.header = metadata.Join(t.s.response.header, md)
	return nil
}

// SendHeader implements grpc.ServerTransportStream.
func (t transportStream) SendHeader(md metadata.MD) error {
	c := t.s.conn
	c.mu.Lock()
	defer c.unlockAndNotify()
	if t.s.response.headersSent || t.s.response.ended {
		return errHeadersSent
	}
	if t.s.state.closed {
		return status.FromContextError(errCanceled).Err()
	}
	t.s.response.header = metadata.Join(t.s.response.header, md)
	t.s.sendHeadersLocked()
	c.wakeLocked()
	return nil
}

// SetTrailer implements grpc.ServerTransportStream.
func (t transportStream) SetTrailer(md metadata.MD) error {
	c := t.s.conn
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.s.response.ended || t.s.state.closed {
		return errHeadersSent
	}
	t.s.response.trailer = metadata.Join(t.s.response.trailer, md)
	return nil
}

// errHeadersSent is grpc-go's error for a second SendHeader.
var errHeadersSent = status.Error(codes.Internal, "transport: SendHeader called multiple times")
