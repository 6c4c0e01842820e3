package grpcserver

import (
	"io"

	"google.golang.org/grpc"

	"keelson/internal/base/bufpool"
	"keelson/internal/base/memory"
)

// registration is the handler of a method from RegisterService. Either unary or stream is set.
type registration struct {
	impl   any
	unary  *grpc.MethodDesc
	stream *grpc.StreamDesc
}

// RegisterService adds a service with grpc-go handlers. Methods added with HandleUnary and HandleStream
// take precedence, regardless of the order of registration.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, impl any) {
	s.methods.services[desc.ServiceName] = struct{}{}
	prefix := "/" + desc.ServiceName + "/"
	for i := range desc.Methods {
		m := &desc.Methods[i]
		s.methods.add(&target{name: prefix + m.MethodName, single: true, unary: s.runSingle,
			registered: &registration{impl: impl, unary: m}})
	}
	for i := range desc.Streams {
		d := &desc.Streams[i]
		s.methods.add(&target{name: prefix + d.StreamName, single: !d.ClientStreams, unary: s.runSingle,
			registered: &registration{impl: impl, stream: d}})
	}
}

// runSingle handles a registered method whose client sends one message. The goroutine of the
// handler starts when the message has arrived.
func (s *Server) runSingle(c *Call) {
	c.retain()
	c.contextUsed = true
	ss := &serverStream{s: &c.stream, srv: s, msg: c.msg}
	ss.ctx = grpc.NewContextWithServerTransportStream(c.stream.context(), transportStream{&c.stream})
	c.conn.reader.woken++
	s.spawn(func() {
		st := statusOf(ss.run(c.headers.target.registered))
		bufpool.Pool.Put(c.pooled) // codecs keep no reference to the buffer
		c.pooled, c.msg = nil, nil
		cn := c.conn
		cn.mu.Lock()
		c.respondLocked(st)
		cn.wakeLocked()
		cn.unlockAndNotify()
	})
}

// start runs the handler on a goroutine of its own.
func (r *registeredStream) start() {
	c := r.conn
	ss := &serverStream{s: &r.stream, srv: c.srv, in: r}
	ss.ctx = grpc.NewContextWithServerTransportStream(r.stream.context(), transportStream{&r.stream})
	c.reader.woken++
	c.memory.Add(memory.Requests, memory.Resident(handlerBytes))
	c.srv.spawn(func() {
		defer c.memory.Add(memory.Requests, -memory.Resident(handlerBytes))
		st := statusOf(ss.run(r.headers.target.registered))
		c.mu.Lock()
		r.endResponseLocked(st)
		r.endLocked(io.EOF)
		c.wakeLocked()
		c.unlockAndNotify()
	})
}

var _ grpc.ServerStream = (*serverStream)(nil)

var _ grpc.ServerTransportStream = transportStream{}
