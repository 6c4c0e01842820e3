package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/state"
)

// registerAuth adds the methods of etcdserverpb.Auth. Apart from Authenticate, the methods differ only in their
// kind and in the fields of the response.
func registerAuth(s *service, a Auth) {
	unary(s, "Authenticate", a.Authenticate)
	authMethod[pb.AuthEnableRequest](s, a, "AuthEnable", wire.KindAuthEnable,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any { return &pb.AuthEnableResponse{Header: h} })
	authMethod[pb.AuthDisableRequest](s, a, "AuthDisable", wire.KindAuthDisable,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any { return &pb.AuthDisableResponse{Header: h} })
	authMethod[pb.AuthStatusRequest](s, a, "AuthStatus", wire.KindAuthStatus,
		func(h *pb.ResponseHeader, r *state.AuthResult) any {
			return &pb.AuthStatusResponse{Header: h, Enabled: r.Enabled, AuthRevision: r.Revision}
		})

	authMethod[pb.AuthUserAddRequest](s, a, "UserAdd", wire.KindAuthUserAdd,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any { return &pb.AuthUserAddResponse{Header: h} })
	unary(s, "UserGet", listing(authCall[pb.AuthUserGetRequest](a, wire.KindAuthUserGet,
		func(h *pb.ResponseHeader, r *state.AuthResult) any {
			return &pb.AuthUserGetResponse{Header: h, Roles: r.Names}
		})))
	unary(s, "UserList", listing(authCall[pb.AuthUserListRequest](a, wire.KindAuthUserList,
		func(h *pb.ResponseHeader, r *state.AuthResult) any {
			return &pb.AuthUserListResponse{Header: h, Users: r.Names}
		})))
	authMethod[pb.AuthUserDeleteRequest](s, a, "UserDelete", wire.KindAuthUserDelete,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any { return &pb.AuthUserDeleteResponse{Header: h} })
	authMethod[pb.AuthUserChangePasswordRequest](s, a, "UserChangePassword", wire.KindAuthUserChangePassword,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any {
			return &pb.AuthUserChangePasswordResponse{Header: h}
		})
	authMethod[pb.AuthUserGrantRoleRequest](s, a, "UserGrantRole", wire.KindAuthUserGrantRole,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any { return &pb.AuthUserGrantRoleResponse{Header: h} })
	authMethod[pb.AuthUserRevokeRoleRequest](s, a, "UserRevokeRole", wire.KindAuthUserRevokeRole,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any { return &pb.AuthUserRevokeRoleResponse{Header: h} })

	authMethod[pb.AuthRoleAddRequest](s, a, "RoleAdd", wire.KindAuthRoleAdd,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any { return &pb.AuthRoleAddResponse{Header: h} })
	unary(s, "RoleGet", listing(authCall[pb.AuthRoleGetRequest](a, wire.KindAuthRoleGet,
		func(h *pb.ResponseHeader, r *state.AuthResult) any {
			return &pb.AuthRoleGetResponse{Header: h, Perm: r.Permissions}
		})))
	unary(s, "RoleList", listing(authCall[pb.AuthRoleListRequest](a, wire.KindAuthRoleList,
		func(h *pb.ResponseHeader, r *state.AuthResult) any {
			return &pb.AuthRoleListResponse{Header: h, Roles: r.Names}
		})))
	authMethod[pb.AuthRoleDeleteRequest](s, a, "RoleDelete", wire.KindAuthRoleDelete,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any { return &pb.AuthRoleDeleteResponse{Header: h} })
	authMethod[pb.AuthRoleGrantPermissionRequest](s, a, "RoleGrantPermission", wire.KindAuthRoleGrantPermission,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any {
			return &pb.AuthRoleGrantPermissionResponse{Header: h}
		})
	authMethod[pb.AuthRoleRevokePermissionRequest](s, a, "RoleRevokePermission", wire.KindAuthRoleRevokePermission,
		func(h *pb.ResponseHeader, _ *state.AuthResult) any {
			return &pb.AuthRoleRevokePermissionResponse{Header: h}
		})
}

// authWithFile is the Auth service of a member that runs with --auth-file.
type authWithFile struct {
	Auth
	file AuthFile
}

// AuthRequest rejects AuthDisable, and adds the file's status to AuthStatus as a trailer, which etcd's clients ignore.
func (a authWithFile) AuthRequest(
	ctx context.Context,
	kind wire.Kind,
	r proto.Message,
) (*pb.ResponseHeader, *state.AuthResult, error) {
	if kind == wire.KindAuthDisable {
		return nil, nil, a.file.RejectDisable(ctx)
	}
	header, result, err := a.Auth.AuthRequest(ctx, kind, r)
	if err == nil && kind == wire.KindAuthStatus {
		trailer := metadata.Pairs(config.AuthFileTrailer, a.file.Describe(ctx))
		_ = grpc.SetTrailer(ctx, trailer) // fails only if the call has ended
	}
	return header, result, err
}

func authMethod[Req any, P interface {
	*Req
	proto.Message
}](s *service, a Auth, name string, kind wire.Kind, newResponse func(*pb.ResponseHeader, *state.AuthResult) any) {
	unary(s, name, authCall[Req, P](a, kind, newResponse))
}

func authCall[Req any, P interface {
	*Req
	proto.Message
}](
	a Auth,
	kind wire.Kind,
	newResponse func(*pb.ResponseHeader, *state.AuthResult) any,
) func(context.Context, *Req) (any, error) {
	return func(ctx context.Context, r *Req) (any, error) {
		header, result, err := a.AuthRequest(ctx, kind, P(r))
		if err != nil {
			return nil, err
		}
		return newResponse(header, result), nil
	}
}
