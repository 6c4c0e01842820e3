package state

import (
	"encoding/base64"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/protobuf/proto"

	"keelson/internal/state/auth"
)

// AuthResult is the result of a request to the auth store.
type AuthResult struct {
	Enabled  bool // Enabled and Revision describe the store after the request
	Revision uint64

	Names       []string             // the requested users or roles; must not be changed
	Permissions []*authpb.Permission // a role's permissions; must not be changed

	Login    auth.Login // set by Authenticate; User is empty for other requests
	Outdated string     // a user whose tokens become invalid
	Disabled bool       // authentication was disabled, which invalidates all tokens
}

// authRequest is a decoded request to the auth store.
type authRequest[M any] interface {
	*M
	proto.Message
}

// authHandler adapts a handler of auth requests for use as the run field of Rules.
func authHandler[M any, P authRequest[M]](do func(*apply, P, *AuthResult) error) func(*apply) error {
	return func(a *apply) error {
		r, out := P(new(M)), &AuthResult{}
		if err := a.unmarshal(r); err != nil {
			return err
		}
		if err := do(a, r, out); err != nil {
			return err
		}
		v := a.Auth.View()
		out.Enabled, out.Revision = v.Enabled(), v.Revision()
		a.res.Auth = out
		return nil
	}
}

func (a *apply) enableAuth(*pb.AuthEnableRequest, *AuthResult) error { return a.Auth.Enable() }

func (a *apply) disableAuth(_ *pb.AuthDisableRequest, out *AuthResult) error {
	out.Disabled = a.Auth.Disable()
	return nil
}

func (a *apply) authStatus(*pb.AuthStatusRequest, *AuthResult) error { return nil }

// authenticate logs a user in. The member that proposed the entry has already checked the password.
func (a *apply) authenticate(r *pb.InternalAuthenticateRequest, out *AuthResult) error {
	v := a.Auth.View()
	out.Login = auth.Login{User: r.Name, Word: r.SimpleToken, Index: uint64(a.res.Index) - 1, Revision: v.Revision()}
	return v.CheckLogin(r.Name)
}

func (a *apply) users(_ *pb.AuthUserListRequest, out *AuthResult) error {
	out.Names = a.Auth.View().Users()
	return nil
}

func (a *apply) roles(_ *pb.AuthRoleListRequest, out *AuthResult) error {
	out.Names = a.Auth.View().Roles()
	return nil
}

func (a *apply) decodeUserGet() error {
	var r pb.AuthUserGetRequest
	err := a.unmarshal(&r)
	a.name = r.Name
	return err
}

func (a *apply) decodeRoleGet() error {
	var r pb.AuthRoleGetRequest
	err := a.unmarshal(&r)
	a.name = r.Role
	return err
}

// mayGetUser allows users to read their own roles. Root may read the roles of any user.
func (a *apply) mayGetUser() error {
	if a.name == a.caller.Name() {
		return nil
	}
	return a.caller.CheckRoot()
}

// mayGetRole lets users read the permissions of their own roles. Root may read any role.
func (a *apply) mayGetRole() error {
	if a.Auth.View().HasRole(a.caller.Name(), a.name) {
		return nil
	}
	return a.caller.CheckRoot()
}

// user returns the roles of a user.
func (a *apply) user(r *pb.AuthUserGetRequest, out *AuthResult) (err error) {
	out.Names, err = a.Auth.View().RolesOf(r.Name)
	return err
}

// role returns the permissions of a role.
func (a *apply) role(r *pb.AuthRoleGetRequest, out *AuthResult) (err error) {
	out.Permissions, err = a.Auth.View().PermissionsOf(r.Role)
	return err
}

func (a *apply) addUser(r *pb.AuthUserAddRequest, _ *AuthResult) error {
	return a.Auth.AddUser(r.Name, passwordHash(r.Password, r.HashedPassword), r.Options)
}

func (a *apply) deleteUser(r *pb.AuthUserDeleteRequest, out *AuthResult) error {
	out.Outdated = r.Name
	return a.Auth.DeleteUser(r.Name)
}

func (a *apply) changePassword(r *pb.AuthUserChangePasswordRequest, out *AuthResult) error {
	out.Outdated = r.Name
	return a.Auth.ChangePassword(r.Name, passwordHash(r.Password, r.HashedPassword))
}

// passwordHash returns the base64 hash for a request. etcd 3.4 put the password itself into the
// entry, and such entries remain in the log of a cluster that was upgraded to 3.5. As in etcd, each
// member then picks its own salt: the hashes differ, but they accept the same password.
func passwordHash(password, hashed string) string {
	if password == "" || hashed != "" {
		return hashed
	}
	// bcrypt uses only the first 72 bytes. With the password truncated, the call below cannot fail.
	const maxBytes = 72
	hash, _ := bcrypt.GenerateFromPassword([]byte(password[:min(len(password), maxBytes)]), bcrypt.DefaultCost)
	return base64.StdEncoding.EncodeToString(hash)
}

func (a *apply) grantRole(r *pb.AuthUserGrantRoleRequest, _ *AuthResult) error {
	return a.Auth.GrantRole(r.User, r.Role)
}

func (a *apply) revokeRole(r *pb.AuthUserRevokeRoleRequest, _ *AuthResult) error {
	return a.Auth.RevokeRole(r.Name, r.Role)
}

func (a *apply) addRole(r *pb.AuthRoleAddRequest, _ *AuthResult) error { return a.Auth.AddRole(r.Name) }

func (a *apply) deleteRole(r *pb.AuthRoleDeleteRequest, _ *AuthResult) error {
	return a.Auth.DeleteRole(r.Role)
}

func (a *apply) grantPermission(r *pb.AuthRoleGrantPermissionRequest, _ *AuthResult) error {
	return a.Auth.GrantPermission(r.Name, r.Perm)
}

func (a *apply) revokePermission(r *pb.AuthRoleRevokePermissionRequest, _ *AuthResult) error {
	return a.Auth.RevokePermission(r.Role, r.Key, r.RangeEnd)
}
