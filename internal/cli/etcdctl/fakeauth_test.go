package etcdctl

import (
	"context"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// fakeAuth is a stateless auth service. The names "nobody" and "none" never exist, the user joe can
// authenticate, and what AuthEnable requires depends on the mode.
type fakeAuth struct {
	pb.UnimplementedAuthServer
	fake *fakeServer

	// The state that AuthEnable finds; set by the line "! auth ..." of a scenario.
	rootUserMissing bool
	rootRoleExists  bool // but is not granted
	rootGranted     bool
}

func (a *fakeAuth) Authenticate(_ context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	a.fake.note("Authenticate", r)
	switch r.Name + ":" + r.Password {
	case "joe:joe", "joe:a:b":
		return &pb.AuthenticateResponse{Header: fakeHeader(90), Token: "token"}, nil
	case "off:off":
		return nil, rpctypes.ErrGRPCAuthNotEnabled
	}
	return nil, rpctypes.ErrGRPCAuthFailed
}

func (a *fakeAuth) AuthEnable(_ context.Context, r *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	a.fake.note("AuthEnable", r)
	switch {
	case a.rootUserMissing:
		return nil, rpctypes.ErrGRPCRootUserNotExist
	case !a.rootGranted:
		return nil, rpctypes.ErrGRPCRootRoleNotExist
	}
	return &pb.AuthEnableResponse{Header: fakeHeader(90)}, nil
}

func (a *fakeAuth) AuthDisable(_ context.Context, r *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	a.fake.note("AuthDisable", r)
	return &pb.AuthDisableResponse{Header: fakeHeader(90)}, nil
}

func (a *fakeAuth) AuthStatus(context.Context, *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	return &pb.AuthStatusResponse{Header: fakeHeader(90), Enabled: true, AuthRevision: 7}, nil
}

func (a *fakeAuth) UserAdd(_ context.Context, r *pb.AuthUserAddRequest) (*pb.AuthUserAddResponse, error) {
	a.fake.note("UserAdd", r)
	switch r.Name {
	case "":
		return nil, rpctypes.ErrGRPCUserEmpty
	case "joe":
		return nil, rpctypes.ErrGRPCUserAlreadyExist
	}
	return &pb.AuthUserAddResponse{Header: fakeHeader(91)}, nil
}

func (a *fakeAuth) UserDelete(_ context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	a.fake.note("UserDelete", r)
	if r.Name == "nobody" {
		return nil, rpctypes.ErrGRPCUserNotFound
	}
	return &pb.AuthUserDeleteResponse{Header: fakeHeader(91)}, nil
}

func (a *fakeAuth) UserGet(_ context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	a.fake.note("UserGet", r)
	resp := &pb.AuthUserGetResponse{Header: fakeHeader(91)}
	switch r.Name {
	case "nobody":
		return nil, rpctypes.ErrGRPCUserNotFound
	case "plain":
		return resp, nil
	case "half":
		resp.Roles = []string{"r1", "none"}
		return resp, nil
	}
	resp.Roles = []string{"r1", "root"}
	return resp, nil
}

func (a *fakeAuth) UserList(context.Context, *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	return &pb.AuthUserListResponse{Header: fakeHeader(91), Users: []string{"joe", "root"}}, nil
}

func (a *fakeAuth) UserChangePassword(
	_ context.Context,
	r *pb.AuthUserChangePasswordRequest,
) (*pb.AuthUserChangePasswordResponse, error) {
	a.fake.note("UserChangePassword", r)
	if r.Name == "nobody" {
		return nil, rpctypes.ErrGRPCUserNotFound
	}
	return &pb.AuthUserChangePasswordResponse{Header: fakeHeader(91)}, nil
}

func (a *fakeAuth) UserGrantRole(
	_ context.Context,
	r *pb.AuthUserGrantRoleRequest,
) (*pb.AuthUserGrantRoleResponse, error) {
	a.fake.note("UserGrantRole", r)
	if r.Role == "none" {
		return nil, rpctypes.ErrGRPCRoleNotFound
	}
	a.rootGranted = a.rootGranted || r.Role == rootName
	return &pb.AuthUserGrantRoleResponse{Header: fakeHeader(91)}, nil
}

func (a *fakeAuth) UserRevokeRole(
	_ context.Context,
	r *pb.AuthUserRevokeRoleRequest,
) (*pb.AuthUserRevokeRoleResponse, error) {
	a.fake.note("UserRevokeRole", r)
	if r.Role == "none" {
		return nil, rpctypes.ErrGRPCRoleNotGranted
	}
	return &pb.AuthUserRevokeRoleResponse{Header: fakeHeader(91)}, nil
}

func (a *fakeAuth) RoleAdd(_ context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	a.fake.note("RoleAdd", r)
	if r.Name == "r1" || r.Name == rootName && a.rootRoleExists {
		return nil, rpctypes.ErrGRPCRoleAlreadyExist
	}
	return &pb.AuthRoleAddResponse{Header: fakeHeader(92)}, nil
}

func (a *fakeAuth) RoleDelete(_ context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	a.fake.note("RoleDelete", r)
	if r.Role == "none" {
		return nil, rpctypes.ErrGRPCRoleNotFound
	}
	return &pb.AuthRoleDeleteResponse{Header: fakeHeader(92)}, nil
}

func (a *fakeAuth) RoleGet(_ context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	a.fake.note("RoleGet", r)
	resp := &pb.AuthRoleGetResponse{Header: fakeHeader(92)}
	perm := func(kind authpb.Permission_Type, key, end string) {
		resp.Perm = append(resp.Perm, &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)})
	}
	switch r.Role {
	case "none":
		return nil, rpctypes.ErrGRPCRoleNotFound
	case "empty":
	case rootName:
		perm(authpb.READWRITE, "", "\x00")
	default:
		perm(authpb.READWRITE, "/app/", "/app0")
		perm(authpb.READ, "k", "")
		perm(authpb.WRITE, "k2", "k3")
		perm(authpb.READ, "x", "x0y")
		perm(authpb.READWRITE, "z", "\x00")
		perm(authpb.WRITE, "é\"<", "\xff")
	}
	return resp, nil
}

func (a *fakeAuth) RoleList(context.Context, *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	return &pb.AuthRoleListResponse{Header: fakeHeader(92), Roles: []string{"r1", "ro\"le"}}, nil
}

func (a *fakeAuth) RoleGrantPermission(
	_ context.Context,
	r *pb.AuthRoleGrantPermissionRequest,
) (*pb.AuthRoleGrantPermissionResponse, error) {
	a.fake.note("RoleGrantPermission", r)
	if r.Name == "none" {
		return nil, rpctypes.ErrGRPCRoleNotFound
	}
	return &pb.AuthRoleGrantPermissionResponse{Header: fakeHeader(92)}, nil
}

func (a *fakeAuth) RoleRevokePermission(
	_ context.Context,
	r *pb.AuthRoleRevokePermissionRequest,
) (*pb.AuthRoleRevokePermissionResponse, error) {
	a.fake.note("RoleRevokePermission", r)
	if string(r.Key) == "gone" {
		return nil, rpctypes.ErrGRPCPermissionNotGranted
	}
	return &pb.AuthRoleRevokePermissionResponse{Header: fakeHeader(92)}, nil
}
