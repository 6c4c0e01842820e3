package authsync

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
	"keelson/internal/config/authfile"
	"keelson/internal/state/auth"
)

// step is one request to the store.
type step struct {
	kind    wire.Kind
	request proto.Message
	text    string // describes the request without its password
}

// phase orders the steps of a plan. Grants come before revocations, so that a client that has access both before
// and after a change keeps it throughout. Authentication is enabled last, so that no client sees half of the users.
type phase int

const (
	addRoles phase = iota
	grantPermissions
	addUsers
	revocations
	deletions
	enabling
	phases
)

var errRootPassword = errors.New("the user root cannot gain or lose its password, because root is never deleted; " +
	"give root a password-file if and only if the stored root has a password")

// matchFunc reports whether a user's stored hash belongs to a password.
type matchFunc func(user, hash, password string) bool

// plan returns the requests that make the store match the file, which is none if it already does. After any prefix of
// the requests, calling plan again yields requests that finish the work.
func plan(f *authfile.File, v *auth.View, matches matchFunc) ([]step, error) {
	p := planner{view: v, matches: matches}
	for _, r := range f.Roles {
		p.role(r)
	}
	for _, u := range f.Users {
		if u.Name == auth.Root && p.mustRecreate(u) {
			return nil, errRootPassword
		}
		p.user(u)
	}
	if f.Prune {
		p.prune(f)
	}
	if !v.Enabled() {
		p.add(enabling, wire.KindAuthEnable, &pb.AuthEnableRequest{}, "enable authentication")
	}
	return slices.Concat(p.steps[:]...), nil
}

type planner struct {
	view    *auth.View
	matches matchFunc
	steps   [phases][]step
}

func (p *planner) add(when phase, kind wire.Kind, request proto.Message, text string) {
	p.steps[when] = append(p.steps[when], step{kind, request, text})
}

// keyRange is the range of a permission, as a map key.
type keyRange struct{ key, end string }

func (p *planner) role(r authfile.Role) {
	stored, err := p.view.PermissionsOf(r.Name)
	if err != nil { // the role does not exist
		p.add(addRoles, wire.KindAuthRoleAdd, &pb.AuthRoleAddRequest{Name: r.Name}, fmt.Sprintf("add role %q", r.Name))
	}
	// etcd's grant compares only the first of the ranges that start at a key. For the others it adds a second entry
	// instead of changing the type, so one range may be stored with several types.
	types := map[keyRange][]authpb.Permission_Type{}
	startingAt := map[string]int{}
	for _, s := range stored {
		keys := keyRange{string(s.Key), string(s.RangeEnd)}
		types[keys] = append(types[keys], s.PermType)
		startingAt[keys.key]++
	}
	for _, want := range r.Permissions {
		keys := keyRange{want.Key, want.RangeEnd}
		have := types[keys]
		delete(types, keys)
		wrongType := slices.ContainsFunc(have, func(t authpb.Permission_Type) bool { return t != want.Type })
		if len(have) > 0 && !wrongType {
			continue
		}
		if wrongType && startingAt[keys.key] > 1 {
			p.revoke(grantPermissions, r.Name, keys)
		}
		p.grant(r.Name, want)
		if len(have) == 0 {
			startingAt[keys.key]++
		}
	}
	for _, s := range stored {
		keys := keyRange{string(s.Key), string(s.RangeEnd)}
		if _, unwanted := types[keys]; unwanted {
			p.revoke(revocations, r.Name, keys)
			delete(types, keys) // one revocation removes all entries for the range
		}
	}
}

func (p *planner) grant(role string, want authfile.Permission) {
	permission := &authpb.Permission{PermType: want.Type, Key: []byte(want.Key), RangeEnd: []byte(want.RangeEnd)}
	p.add(grantPermissions, wire.KindAuthRoleGrantPermission,
		&pb.AuthRoleGrantPermissionRequest{Name: role, Perm: permission},
		fmt.Sprintf("grant a %v permission to role %q", want.Type, role))
}

func (p *planner) revoke(when phase, role string, keys keyRange) {
	p.add(when, wire.KindAuthRoleRevokePermission,
		&pb.AuthRoleRevokePermissionRequest{Role: role, Key: []byte(keys.key), RangeEnd: []byte(keys.end)},
		fmt.Sprintf("revoke a permission from role %q", role))
}

// mustRecreate reports whether a stored user is to gain or lose its password, which no request can do.
func (p *planner) mustRecreate(u authfile.User) bool {
	_, exists := p.view.PasswordHash(u.Name)
	return exists && p.view.IsPasswordless(u.Name) != (u.Password == "")
}

func (p *planner) user(u authfile.User) {
	hash, exists := p.view.PasswordHash(u.Name)
	roles, _ := p.view.RolesOf(u.Name) // a user that does not exist has none
	if p.mustRecreate(u) {
		p.add(addUsers, wire.KindAuthUserDelete, &pb.AuthUserDeleteRequest{Name: u.Name},
			fmt.Sprintf("delete user %q in order to add it again, because it gains or loses its password", u.Name))
		exists, roles = false, nil
	}
	switch {
	case !exists:
		options := &authpb.UserAddOptions{NoPassword: u.Password == ""}
		p.add(addUsers, wire.KindAuthUserAdd,
			&pb.AuthUserAddRequest{Name: u.Name, Password: u.Password, Options: options},
			fmt.Sprintf("add user %q", u.Name))
	case u.Password != "" && !p.matches(u.Name, hash, u.Password):
		p.add(addUsers, wire.KindAuthUserChangePassword,
			&pb.AuthUserChangePasswordRequest{Name: u.Name, Password: u.Password},
			fmt.Sprintf("change the password of user %q", u.Name))
	}
	for _, role := range u.Roles {
		if !slices.Contains(roles, role) {
			p.add(addUsers, wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: u.Name, Role: role},
				fmt.Sprintf("grant role %q to user %q", role, u.Name))
		}
	}
	for _, role := range roles {
		if !slices.Contains(u.Roles, role) {
			p.add(revocations, wire.KindAuthUserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: u.Name, Role: role},
				fmt.Sprintf("revoke role %q from user %q", role, u.Name))
		}
	}
}

// prune deletes the users and roles that the file does not name, except for root.
func (p *planner) prune(f *authfile.File) {
	users, roles := map[string]bool{auth.Root: true}, map[string]bool{auth.Root: true}
	for _, u := range f.Users {
		users[u.Name] = true
	}
	for _, r := range f.Roles {
		roles[r.Name] = true
	}
	for _, name := range p.view.Users() {
		if !users[name] {
			p.add(deletions, wire.KindAuthUserDelete, &pb.AuthUserDeleteRequest{Name: name},
				fmt.Sprintf("delete user %q", name))
		}
	}
	for _, name := range p.view.Roles() {
		if !roles[name] {
			p.add(deletions, wire.KindAuthRoleDelete, &pb.AuthRoleDeleteRequest{Role: name},
				fmt.Sprintf("delete role %q", name))
		}
	}
}
