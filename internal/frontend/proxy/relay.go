package proxy

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"keelson/internal/base/memory"
)

// identity is the client metadata that must accompany its requests to the cluster: its token or
// authorization header, and whether it requires a leader.
type identity struct {
	token, authorization string
	needsLeader          bool
}

// identify returns the identity of a client's context.
func identify(ctx context.Context) identity {
	md, _ := metadata.FromIncomingContext(ctx)
	first := func(key string) string {
		if v := md.Get(key); len(v) > 0 {
			return v[0]
		}
		return ""
	}
	return identity{
		token: first(rpctypes.TokenFieldNameGRPC), authorization: first(rpctypes.TokenFieldNameSwagger),
		needsLeader: first(rpctypes.MetadataRequireLeaderKey) == rpctypes.MetadataHasLeader,
	}
}

// isUser reports whether the client sent a token or an authorization header.
func (id identity) isUser() bool { return id.token != "" || id.authorization != "" }

// outgoing returns ctx with the metadata of id for a request to the cluster.
func (id identity) outgoing(ctx context.Context) context.Context {
	var pairs []string
	if id.token != "" {
		pairs = append(pairs, rpctypes.TokenFieldNameGRPC, id.token)
	}
	if id.authorization != "" {
		pairs = append(pairs, rpctypes.TokenFieldNameSwagger, id.authorization)
	}
	if id.needsLeader {
		pairs = append(pairs, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
	}
	return metadata.NewOutgoingContext(ctx, metadata.Pairs(pairs...))
}

// forCluster derives the context for a request to the cluster from a client's context.
func forCluster(ctx context.Context) context.Context { return identify(ctx).outgoing(ctx) }

// toStatus converts an error from the client library back to a status with its original gRPC code.
func toStatus(err error) error {
	var known rpctypes.EtcdError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &known):
		return status.Error(known.Code(), known.Error())
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return status.FromContextError(err).Err()
	case errors.Is(err, memory.ErrClosed):
		return errClosing()
	}
	return err
}

// relay forwards methods without decoding.
type relay struct{ conn grpc.ClientConnInterface }

// register registers a service's unary and server-streaming methods on a server.
func (r relay) register(s grpc.ServiceRegistrar, service string, unary, streams []string) {
	s.RegisterService(r.describe(service, unary, streams), struct{}{})
}

func (r relay) describe(service string, unary, streams []string) *grpc.ServiceDesc {
	d := &grpc.ServiceDesc{ServiceName: service, HandlerType: (*any)(nil)}
	for _, name := range unary {
		d.Methods = append(d.Methods, grpc.MethodDesc{MethodName: name, Handler: r.unary("/" + service + "/" + name)})
	}
	for _, name := range streams {
		d.Streams = append(
			d.Streams,
			grpc.StreamDesc{StreamName: name, ServerStreams: true, Handler: r.stream("/" + service + "/" + name)},
		)
	}
	return d
}

func (r relay) unary(method string) grpc.MethodHandler {
	call := func(ctx context.Context, req any) (any, error) {
		response := new(bytesMessage)
		return response, r.conn.Invoke(forCluster(ctx), method, req, response, grpc.ForceCodecV2(codec{}))
	}
	return func(_ any, ctx context.Context, decode func(any) error, around grpc.UnaryServerInterceptor) (any, error) {
		req := new(bytesMessage)
		if err := decode(req); err != nil {
			return nil, err
		}
		if around == nil {
			return call(ctx, req)
		}
		return around(ctx, req, &grpc.UnaryServerInfo{FullMethod: method}, call)
	}
}

func (r relay) stream(method string) grpc.StreamHandler {
	return func(_ any, client grpc.ServerStream) error {
		req := new(bytesMessage)
		if err := client.RecvMsg(req); err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(forCluster(client.Context()))
		defer cancel()
		ctx = chargeTo(ctx, memory.FromContext(ctx))
		cluster, err := r.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method)
		if err == nil {
			err = cluster.SendMsg(req)
		}
		if err == nil || errors.Is(err, io.EOF) { // after io.EOF, RecvMsg returns the member's error
			err = cluster.CloseSend()
		}
		for err == nil {
			response := new(bytesMessage)
			if err = cluster.RecvMsg(response); err == nil {
				err = client.SendMsg(response)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	}
}

// registerRelays registers all forwarded methods.
func registerRelays(s grpc.ServiceRegistrar, conn grpc.ClientConnInterface) {
	r := relay{conn}
	r.register(s, "etcdserverpb.Maintenance",
		[]string{"Alarm", "Status", "Defragment", "Hash", "HashKV", "MoveLeader", "Downgrade"}, []string{"Snapshot"})
	r.register(s, "etcdserverpb.Auth", []string{
		"AuthEnable", "AuthDisable", "AuthStatus", "Authenticate",
		"UserAdd", "UserGet", "UserList", "UserDelete", "UserChangePassword", "UserGrantRole", "UserRevokeRole",
		"RoleAdd", "RoleGet", "RoleList", "RoleDelete", "RoleGrantPermission", "RoleRevokePermission",
	}, nil)
	r.register(s, "keelson.v1.Operations", []string{"Survey"}, nil) // for etcdctl cluster status
	r.register(s, "v3lockpb.Lock", []string{"Lock", "Unlock"}, nil)
	r.register(s, "v3electionpb.Election", []string{"Campaign", "Proclaim", "Leader", "Resign"}, []string{"Observe"})
}

// errClosing returns the error with which streams end when the proxy stops.
func errClosing() error { return status.Error(codes.Canceled, "the client connection is closing") }
