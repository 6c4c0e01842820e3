package rpc

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/errs"
	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
	"keelson/internal/telemetry/traffic"
)

// service collects the methods of one gRPC service that are not hot. Each call has a goroutine.
// These steps run in order:
//
//	decode -> gate -> observer -> method
type service struct {
	gate *gate
	slow slowLog
	desc grpc.ServiceDesc
}

func newService(g *gate, slow slowLog, name string) *service {
	return &service{gate: g, slow: slow, desc: grpc.ServiceDesc{
		ServiceName: name,
		HandlerType: (*any)(nil), // the methods are closures
	}}
}

// unary adds a method with one request and one response.
func unary[Req, Resp any](s *service, name string, call func(context.Context, *Req) (Resp, error)) {
	observer := s.gate.observer.Method(s.desc.ServiceName, name, Unary)
	run := func(ctx context.Context, req *Req) (any, error) {
		if _, err := s.gate.admit(caller.FromContext(ctx), Unary, req, s.gate.learnerServes(req)); err != nil {
			return nil, toStatus(err).Err()
		}
		if name != "Authenticate" { // the connection has no user until Authenticate has run
			s.gate.accountOf(ctx, name)
		}
		started := observer.Started()
		observer.Received()
		resp, err := call(ctx, req)
		if err != nil {
			st := toStatus(err)
			observer.Handled(st.Code(), started)
			return nil, st.Err()
		}
		observer.Sent()
		observer.Handled(codes.OK, started)
		return resp, nil
	}
	method := "/" + s.desc.ServiceName + "/" + name
	handler := func(_ any, ctx context.Context, dec func(any) error, _ grpc.UnaryServerInterceptor) (resp any, err error) {
		trace := s.gate.trace(func() context.Context { return ctx }, method)
		defer func() { trace.End(err) }()
		in := new(struct { // one allocation for both
			unaryRequest
			req Req
		})
		in.into = &in.req
		if err := dec(&in.unaryRequest); err != nil {
			return nil, err // a transport error, such as an oversized message or a canceled call
		}
		if in.err != nil {
			return nil, unaryDecodeError(in.err)
		}
		trace.Request(&in.req)
		start := s.slow.Clock.Now()
		resp, err = run(ctx, &in.req)
		took := s.slow.Clock.Now().Sub(start)
		if line := s.slow.check(took); line != nil {
			from, _ := peer.FromContext(ctx)
			line.Write(s.slow.fields(from.Addr, start, took, method, measure(&in.req, nil))...)
		}
		return resp, err
	}
	s.desc.Methods = append(s.desc.Methods, grpc.MethodDesc{MethodName: name, Handler: handler})
}

// listing wraps a method that changes nothing, and whose response may be large although the request is small. The
// method calls caller.Hold before it builds the response. That memory stays reserved until the response has been sent,
// so a client that does not read its responses delays only its own calls.
func listing[Req, Resp any](call func(context.Context, *Req) (Resp, error)) func(context.Context, *Req) (Resp, error) {
	return func(ctx context.Context, req *Req) (Resp, error) {
		grpcserver.SetReadOnly(ctx)
		grpcserver.SetPrepaid(ctx)
		ctx, reserved := caller.WithReservation(ctx, memory.Responses)
		context.AfterFunc(ctx, reserved.Close) // ctx ends once the response has been sent
		return call(ctx, req)
	}
}

// guardedUnary is like unary, for a method that changes nothing. If the method panics, only the call fails.
func guardedUnary[Req, Resp any](s *service, name string, call func(context.Context, *Req) (Resp, error)) {
	unary(s, name, func(ctx context.Context, req *Req) (resp Resp, err error) {
		err = s.gate.guard.Do(name, func() (err error) {
			resp, err = call(ctx, req)
			return err
		})
		return resp, err
	})
}

// guardedStream is like guardedUnary, for a method with a stream of responses.
func guardedStream[Req, Resp any](s *service, name string, call func(context.Context, *Req, func(*Resp) error) error) {
	serverStream(s, name, false, func(req *Req, ss grpc.ServerStream) error {
		return s.gate.guard.Do(name, func() error {
			return call(ss.Context(), req, func(resp *Resp) error { return ss.SendMsg(resp) })
		})
	})
}

// serverStream adds a method with one request and a stream of responses. The stream's context comes
// from admitStream.
func serverStream[Req any](s *service, name string, learnerServes bool, call func(*Req, grpc.ServerStream) error) {
	observer := s.gate.observer.Method(s.desc.ServiceName, name, ServerStream)
	run := func(ss grpc.ServerStream, trace Trace) error {
		ctx, end, err := s.gate.admitStream(ss.Context(), caller.FromContext(ss.Context()), ServerStream, learnerServes)
		if err != nil {
			return toStatus(err).Err()
		}
		defer end()
		started := observer.Started()
		req := new(Req)
		if err = ss.RecvMsg(req); err == nil {
			observer.Received()
			trace.Request(req)
			err = call(
				req,
				&observedStream{ServerStream: ss, ctx: ctx, observer: observer, account: s.gate.accountOf(ctx, name)},
			)
		}
		if err == nil {
			observer.Handled(codes.OK, started)
			return nil
		}
		if lost := context.Cause(ctx); errors.Is(lost, errs.ErrNoLeader) {
			err = lost
		}
		st := toStatus(err)
		observer.Handled(st.Code(), started)
		return st.Err()
	}
	method := "/" + s.desc.ServiceName + "/" + name
	handler := func(_ any, ss grpc.ServerStream) error {
		trace := s.gate.trace(ss.Context, method)
		err := run(ss, trace)
		trace.End(err)
		return err
	}
	s.desc.Streams = append(s.desc.Streams, grpc.StreamDesc{StreamName: name, Handler: handler, ServerStreams: true})
}

// observedStream is a stream with the context of admitStream. It counts the responses.
type observedStream struct {
	grpc.ServerStream
	ctx      context.Context
	observer MethodObserver
	account  *traffic.Conn
}

func (s *observedStream) Context() context.Context { return s.ctx }

func (s *observedStream) SendMsg(m any) error {
	err := s.ServerStream.SendMsg(m)
	if err == nil {
		s.observer.Sent()
		if part, ok := m.(*pb.SnapshotResponse); ok { // other messages are small
			s.account.Sent(len(part.Blob))
		}
	}
	return err
}

// sourceSender is a stream that can send a message while the message is still being encoded. All streams of
// package grpcserver implement it. SendFrom closes the source.
type sourceSender interface {
	SendFrom(size int, src grpcserver.Source) error
}

// SendFrom implements sourceSender.
func (s *observedStream) SendFrom(size int, src grpcserver.Source) error {
	err := s.ServerStream.(sourceSender).SendFrom(size, src)
	if err == nil {
		s.observer.Sent()
	}
	return err
}
