package proxy

import (
	"context"
	"path"
	"slices"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

// callLogger logs all requests and responses as JSON. It omits the content of messages that carry
// credentials or whose types are unknown (locks and elections).
type callLogger struct{ lg *zap.Logger }

func (l callLogger) unary(
	ctx context.Context,
	req any,
	info *grpc.UnaryServerInfo,
	call grpc.UnaryHandler,
) (any, error) {
	c := l.of(ctx, info.FullMethod)
	c.request(req, nil)
	response, err := call(ctx, req)
	c.logResponse(response, err)
	return response, err
}

func (l callLogger) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, call grpc.StreamHandler) error {
	return call(srv, &loggedStream{ss, l.of(ss.Context(), info.FullMethod)})
}

type loggedStream struct {
	grpc.ServerStream
	call loggedCall
}

func (s *loggedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	s.call.request(m, err)
	return err
}

func (s *loggedStream) SendMsg(m any) error {
	err := s.ServerStream.SendMsg(m)
	s.call.logResponse(m, err)
	return err
}

// loggedCall is one call in the log.
type loggedCall struct {
	lg     *zap.Logger
	method protoreflect.MethodDescriptor // nil if it is not known
}

func (l callLogger) of(ctx context.Context, fullMethod string) loggedCall {
	service, name := path.Dir(fullMethod)[1:], path.Base(fullMethod)
	c := loggedCall{lg: l.lg.With(zap.String("grpc.service", service), zap.String("grpc.method", name))}
	if p, ok := peer.FromContext(ctx); ok {
		c.lg = c.lg.With(zap.Stringer("peer.address", p.Addr))
	}
	switch name {
	case "Authenticate", "UserAdd", "UserChangePassword":
		return c // without a descriptor, the passwords and tokens in these messages are not logged
	}
	if d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + "." + name)); err == nil {
		c.method, _ = d.(protoreflect.MethodDescriptor)
	}
	return c
}

func (c loggedCall) request(m any, err error) {
	var d protoreflect.MessageDescriptor
	if c.method != nil {
		d = c.method.Input()
	}
	c.lg.Info("received payload logged as grpc.request.content field", content("request", m, d, err)...)
}

func (c loggedCall) logResponse(m any, err error) {
	var d protoreflect.MessageDescriptor
	if c.method != nil {
		d = c.method.Output()
	}
	c.lg.Info("returned response payload logged as grpc.response.content field", content("response", m, d, err)...)
}

func content(kind string, m any, d protoreflect.MessageDescriptor, err error) (fields []zap.Field) {
	if err != nil {
		return []zap.Field{zap.NamedError("grpc."+kind+".error", err)}
	}
	known, ok := m.(proto.Message)
	if raw, isRaw := m.(*bytesMessage); isRaw && d != nil {
		known = dynamicpb.NewMessage(d)
		ok = proto.Unmarshal(slices.Concat(raw.head, raw.b), known) == nil
	}
	if !ok {
		return nil
	}
	text, err := protojson.Marshal(known)
	if err != nil {
		return []zap.Field{zap.NamedError("msg.proto.error", err)}
	}
	return []zap.Field{zap.ByteString("grpc."+kind+".content", text)}
}
