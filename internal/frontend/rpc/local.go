package rpc

import (
	"bytes"
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
)

// Local calls the services from within the process. A local call takes the same path as a call from the network:
// it passes the same gate and checks, and is counted, traced and logged in the same way. Register returns a Local.
// Its methods may be called from any goroutine.
//
// The context of a call describes the client:
//
//	peer.NewContext               its address and TLS state; required
//	metadata.NewIncomingContext   its token and other metadata
//	memory.NewContext             the account that pays for what the call holds
//	grpcserver.WithAccount        the *traffic.Conn that counts its requests
//
// Some methods keep their memory reserved until the context ends, so the caller must cancel the context once it has
// sent the response. The caller is also responsible for what a transport does: limiting the size of the request
// (see MaxMessageBytes), and charging the request's bytes and any copies of the response to the memory account.
type Local struct {
	hot   *hotMethods
	codec Codec

	// These tables are indexed by full method name, and do not change after Register.
	hotMethods map[string]*hotMethod
	unary      map[string]grpc.MethodHandler
	streams    map[string]grpc.StreamDesc // the methods of serverStream
	duplexes   map[string]openFunc
}

func newLocal(hot *hotMethods) *Local {
	return &Local{
		hot:        hot,
		codec:      NewCodec(hot.gate.observer),
		hotMethods: map[string]*hotMethod{},
		unary:      map[string]grpc.MethodHandler{},
		streams:    map[string]grpc.StreamDesc{},
		duplexes:   map[string]openFunc{},
	}
}

// register adds the methods of a service to the server t and to the local tables.
func (l *Local) register(t *grpcserver.Server, s *service) {
	t.RegisterService(&s.desc, nil)
	prefix := "/" + s.desc.ServiceName + "/"
	for _, m := range s.desc.Methods {
		l.unary[prefix+m.MethodName] = m.Handler
	}
	for _, d := range s.desc.Streams {
		l.streams[prefix+d.StreamName] = d
	}
}

// Invoke calls a unary method, such as "/etcdserverpb.KV/Range", with an encoded request, and waits for the
// response. The request must not change until the response has been released.
//
// The error is the gRPC status that a client on the network would get. The trailer may be set with or without
// an error. The caller owns the response, including its Bytes, and must release it. If it is a source, reading it may
// still fail; use Status to convert that error.
func (l *Local) Invoke(
	ctx context.Context,
	method string,
	request []byte,
) (_ caller.Response, trailer metadata.MD, _ error) {
	c := &localCall{ctx: ctx, request: request}
	if m, ok := l.hotMethods[method]; ok {
		x := &call{exchange: c, hot: l.hot, method: m, kind: m.kind, kept: request}
		x.begin()
		x.run(new(caller.Call).WithContext(caller.WithTimed(ctx, x)))
	} else if handler, ok := l.unary[method]; ok {
		c.response, c.err = l.invokeRegistered(c, method, handler)
	} else {
		c.err = status.Errorf(codes.Unimplemented, "unknown method %s", method)
	}
	return c.response, c.trailer, c.err
}

// Status returns the gRPC status error that a client gets for an error of the server.
func Status(err error) error { return toStatus(err).Err() }

// invokeRegistered calls a method that is not hot.
func (l *Local) invokeRegistered(c *localCall, method string, handler grpc.MethodHandler) (caller.Response, error) {
	ctx := grpc.NewContextWithServerTransportStream(c.ctx, localTransport{c, method})
	decodeRequest := func(into any) error {
		return l.codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(c.request)}, into)
	}
	resp, err := handler(nil, ctx, decodeRequest, nil)
	if err != nil {
		return caller.Response{}, Status(err)
	}
	encoded, err := l.codec.Marshal(resp)
	if err != nil {
		return caller.Response{}, status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
	}
	defer encoded.Free()
	return caller.Response{Bytes: encoded.Materialize()}, nil
}

// localCall is the exchange of a local call. It keeps the response for Invoke to return.
type localCall struct {
	ctx     context.Context
	request []byte

	response caller.Response
	trailer  metadata.MD
	err      error
}

func (c *localCall) Context() context.Context    { return c.ctx }
func (c *localCall) Message() []byte             { return c.request }
func (c *localCall) Account() grpcserver.Account { return grpcserver.AccountOf(c.ctx) }
func (c *localCall) SetTrailer(md metadata.MD)   { c.trailer = metadata.Join(c.trailer, md) }
func (c *localCall) Fail(err error)              { c.err = err }
func (c *localCall) SetReadOnly()                {}
func (c *localCall) Charge(int)                  {}

func (c *localCall) Peer() *peer.Peer {
	p, _ := peer.FromContext(c.ctx)
	return p
}

func (c *localCall) reply(r caller.Response) {
	r.Bytes = bytes.Clone(r.Bytes) // the buffer is about to be reused
	c.response = r
}

func (c *localCall) ReplyFrom(_ int, src caller.RangeSource, onStart func()) error {
	onStart()
	c.response.Source = src
	return nil
}

// localTransport lets methods that are not hot use grpc.SetTrailer. No method sets headers.
type localTransport struct {
	call   *localCall
	method string
}

func (t localTransport) Method() string               { return t.method }
func (t localTransport) SetHeader(metadata.MD) error  { return nil }
func (t localTransport) SendHeader(metadata.MD) error { return nil }

func (t localTransport) SetTrailer(md metadata.MD) error {
	t.call.SetTrailer(md)
	return nil
}
