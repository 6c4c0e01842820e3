package auth

import (
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"

	"keelson/internal/base/errs"
)

// Root is the name of the user and the role with all permissions.
const Root = "root"

// View is the store at one revision. It is immutable. Callers must not change what it returns.
type View struct {
	enabled  bool
	revision uint64
	users    map[string]*account
	roles    map[string]*authpb.Role
}

// account is a user together with the permissions of all of the user's roles.
type account struct {
	*authpb.User
	root bool
	*grants
}

// Enabled reports whether authentication is on.
func (v *View) Enabled() bool { return v.enabled }

// Revision returns the store's revision, which increases with each change to users or roles.
func (v *View) Revision() uint64 { return v.revision }

// For returns the Caller for an identity in this view. A nil identity is unauthenticated.
func (v *View) For(i *Identity) Caller {
	if !v.enabled {
		return Caller{}
	}
	return Caller{v, i}
}

// HasRole reports whether a user has a role.
func (v *View) HasRole(user, role string) bool {
	u, ok := v.users[user]
	return ok && slices.Contains(u.Roles, role)
}

// Users returns the names of all users, in byte order.
func (v *View) Users() []string { return sortedNames(v.users) }

// Roles returns the names of all roles, in byte order.
func (v *View) Roles() []string { return sortedNames(v.roles) }

// NamesSize returns the number of users and the total length of their names or, if roles is true, the same for roles.
// It does not allocate.
func (v *View) NamesSize(roles bool) (names, bytes int) {
	if roles {
		return len(v.roles), lengthOfNames(v.roles)
	}
	return len(v.users), lengthOfNames(v.users)
}

func lengthOfNames[T any](m map[string]T) (bytes int) {
	for name := range m {
		bytes += len(name)
	}
	return bytes
}

func sortedNames[T any](m map[string]T) []string {
	names := make([]string, 0, len(m))
	for name := range m {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// RolesOf returns the roles of a user.
func (v *View) RolesOf(user string) ([]string, error) {
	u, ok := v.users[user]
	if !ok {
		return nil, errs.ErrUserNotFound
	}
	return u.Roles, nil
}

// PermissionsOf returns a role's permissions, sorted by key. For root it returns an implicit
// permission that covers all keys.
func (v *View) PermissionsOf(role string) ([]*authpb.Permission, error) {
	r, ok := v.roles[role]
	switch {
	case !ok:
		return nil, errs.ErrRoleNotFound
	case role == Root:
		return []*authpb.Permission{{PermType: authpb.Permission_READWRITE, RangeEnd: []byte{0}}}, nil
	}
	return r.KeyPermission, nil
}

// CheckPassword returns an error unless the password is correct. It takes just as long for users that
// do not exist or have no password, so its timing does not reveal which user names exist.
func (v *View) CheckPassword(user, password string) error {
	if !v.enabled {
		return errs.ErrAuthNotEnabled
	}
	hash, rejection := v.hashOf(user)
	matches := passwordMatches(hash, password)
	switch {
	case rejection != nil:
		return rejection
	case !matches:
		return errs.ErrAuthFailed
	}
	return nil
}

// PasswordHash returns the hash of a user's password, or "" if the user has none. The hash differs
// after every password change.
func (v *View) PasswordHash(user string) (hash string, exists bool) {
	u, exists := v.users[user]
	if !exists {
		return "", false
	}
	return string(u.Password), true
}

// IsPasswordless reports whether a user exists and was created with NoPassword, which cannot be changed later.
func (v *View) IsPasswordless(user string) bool {
	u, ok := v.users[user]
	return ok && u.GetOptions().GetNoPassword()
}

// hashOf returns the hash of a user's password. If there is none, it returns the error to report along
// with a substitute hash, preferably root's, so that the comparison takes equally long.
func (v *View) hashOf(user string) (hash []byte, rejection error) {
	u, ok := v.users[user]
	switch {
	case !ok:
		rejection = errs.ErrAuthFailed
	case u.GetOptions().GetNoPassword():
		rejection = errs.ErrPasswordNotAllowed
	default:
		return u.Password, nil
	}
	if root, ok := v.users[Root]; ok && len(root.Password) > 0 {
		return root.Password, rejection
	}
	return []byte(dummyHash), rejection
}

// dummyHash is the hash of a random password at the default cost.
const dummyHash = "$2a$10$O1Ni/YH0LJRhgcB76mcFE.o/QPL3uzyFzwHiUsTxjhvGwHm8A9fr."

// CheckLogin performs the checks of CheckPassword except for the password itself. It is called when a
// login is applied.
func (v *View) CheckLogin(user string) error {
	if !v.enabled {
		return errs.ErrAuthNotEnabled
	}
	if u, ok := v.users[user]; !ok || u.GetOptions().GetNoPassword() {
		return errs.ErrAuthFailed
	}
	return nil
}
