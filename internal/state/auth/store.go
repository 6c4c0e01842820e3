package auth

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"sort"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/authpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// Store is the replicated store. Only the applier may change it. View may be called from any
// goroutine. A method that returns an error has changed nothing.
type Store struct {
	view     atomic.Pointer[View]
	measured atomic.Pointer[measurement] // nil until MemoryBytes is called
}

// NewStore returns an empty store, at revision 1 as in etcd.
func NewStore() *Store {
	s := &Store{}
	s.view.Store(&View{revision: 1, users: map[string]*account{}, roles: map[string]*authpb.Role{}})
	return s
}

// View returns the current state.
func (s *Store) View() *View { return s.view.Load() }

// change publishes an edited copy of the view at the next revision. The edit function must copy anything
// that it modifies, because users, roles and permissions are shared with older views.
func (s *Store) change(edit func(*View)) {
	next := *s.View()
	next.revision++
	edit(&next)
	s.view.Store(&next)
}

// Enable switches authentication on. It does not change the revision.
func (s *Store) Enable() error {
	next := *s.View()
	if next.enabled {
		return nil
	}
	root, ok := next.users[Root]
	switch {
	case !ok:
		return errs.ErrRootUserNotExist
	case !root.root:
		return errs.ErrRootRoleNotExist
	}
	next.enabled = true
	s.view.Store(&next)
	return nil
}

// Disable switches authentication off and reports whether it was on.
func (s *Store) Disable() bool {
	if !s.View().enabled {
		return false
	}
	s.change(func(v *View) { v.enabled = false })
	return true
}

// AddUser adds a user. The hash argument must come from HashPassword.
func (s *Store) AddUser(name, hash string, options *authpb.UserAddOptions) error {
	if name == "" {
		return errs.ErrUserEmpty
	}
	if _, ok := s.View().users[name]; ok {
		return errs.ErrUserAlreadyExist
	}
	if options == nil {
		options = &authpb.UserAddOptions{}
	}
	u := &authpb.User{Name: []byte(name), Options: options}
	if err := setPassword(u, hash); err != nil {
		return err
	}
	s.change(func(v *View) { v.putUsers(u) })
	return nil
}

// setPassword stores the hash in u, unless the user was created with NoPassword.
func setPassword(u *authpb.User, hash string) (err error) {
	if u.GetOptions().GetNoPassword() {
		return nil
	}
	if u.Password, err = base64.StdEncoding.DecodeString(hash); err != nil {
		return errs.ErrPasswordNotAllowed // as in etcd
	}
	return nil
}

// DeleteUser deletes a user.
func (s *Store) DeleteUser(name string) error {
	if s.View().enabled && name == Root {
		return errs.ErrInvalidAuthMgmt
	}
	if _, ok := s.View().users[name]; !ok {
		return errs.ErrUserNotFound
	}
	s.change(func(v *View) {
		v.users = maps.Clone(v.users)
		delete(v.users, name)
	})
	return nil
}

// ChangePassword changes a user's password. A user created with NoPassword still has none afterward.
func (s *Store) ChangePassword(name, hash string) error {
	old, ok := s.View().users[name]
	if !ok {
		return errs.ErrUserNotFound
	}
	u := &authpb.User{Name: old.Name, Roles: old.Roles, Options: old.Options}
	if err := setPassword(u, hash); err != nil {
		return err
	}
	s.change(func(v *View) { v.putUsers(u) })
	return nil
}

// GrantRole grants a role to a user. The root role can be granted even if it does not exist.
func (s *Store) GrantRole(user, role string) error {
	v := s.View()
	old, ok := v.users[user]
	if !ok {
		return errs.ErrUserNotFound
	}
	if _, ok := v.roles[role]; !ok && role != Root {
		return errs.ErrRoleNotFound
	}
	at, has := slices.BinarySearch(old.Roles, role)
	if has {
		return nil
	}
	s.change(func(v *View) { v.putUsers(withRoles(old, slices.Insert(slices.Clone(old.Roles), at, role))) })
	return nil
}

// RevokeRole revokes a role from a user.
func (s *Store) RevokeRole(user, role string) error {
	v := s.View()
	if v.enabled && user == Root && role == Root {
		return errs.ErrInvalidAuthMgmt
	}
	old, ok := v.users[user]
	if !ok {
		return errs.ErrUserNotFound
	}
	if !slices.Contains(old.Roles, role) {
		return errs.ErrRoleNotGranted
	}
	s.change(func(v *View) { v.putUsers(withRoles(old, without(old.Roles, role))) })
	return nil
}

func withRoles(u *account, roles []string) *authpb.User {
	return &authpb.User{Name: u.Name, Password: u.Password, Options: u.Options, Roles: roles}
}

func without(roles []string, role string) (left []string) {
	for _, r := range roles {
		if r != role {
			left = append(left, r)
		}
	}
	return left
}

// putUsers stores the given users with the current permissions of their roles. After a role has changed,
// the arguments must include every user who has that role.
func (v *View) putUsers(us ...*authpb.User) {
	v.users = maps.Clone(v.users)
	for _, u := range us {
		delete(v.users, string(u.Name))
	}
	shared := map[string]*grants{}
	for _, a := range v.users {
		shared[a.list] = a.grants
	}
	for _, u := range us {
		list := fmt.Sprintf("%q", u.Roles)
		if shared[list] == nil {
			roles := make([]*authpb.Role, len(u.Roles))
			for i, name := range u.Roles {
				roles[i] = v.roles[name]
			}
			shared[list] = &grants{list: list, roles: roles}
		}
		v.users[string(u.Name)] = &account{User: u, root: slices.Contains(u.Roles, Root), grants: shared[list]}
	}
}

// AddRole adds a role without permissions.
func (s *Store) AddRole(name string) error {
	if name == "" {
		return errs.ErrRoleEmpty
	}
	if _, ok := s.View().roles[name]; ok {
		return errs.ErrRoleAlreadyExist
	}
	s.change(func(v *View) { v.putRole(&authpb.Role{Name: []byte(name)}) })
	return nil
}

// DeleteRole deletes a role and revokes it from all users.
func (s *Store) DeleteRole(name string) error {
	if s.View().enabled && name == Root {
		return errs.ErrInvalidAuthMgmt
	}
	if _, ok := s.View().roles[name]; !ok {
		return errs.ErrRoleNotFound
	}
	s.change(func(v *View) {
		v.roles = maps.Clone(v.roles)
		delete(v.roles, name)
		var had []*authpb.User
		for _, u := range v.users {
			if slices.Contains(u.Roles, name) {
				had = append(had, withRoles(u, without(u.Roles, name)))
			}
		}
		v.putUsers(had...)
	})
	return nil
}

// putRole stores a role and updates the users that have it.
func (v *View) putRole(r *authpb.Role) {
	v.roles = maps.Clone(v.roles)
	v.roles[string(r.Name)] = r
	var have []*authpb.User
	for _, u := range v.users {
		if slices.Contains(u.Roles, string(r.Name)) {
			have = append(have, u.User)
		}
	}
	v.putUsers(have...)
}

// GrantPermission grants a role a permission for a key range. If the role already has that range,
// only the permission type changes.
//
// It reproduces two quirks of etcd: among ranges that start at the same key only the first is
// compared, and such ranges are sorted in etcd's order. All members must end up with the same
// permissions, or they would apply later entries differently.
func (s *Store) GrantPermission(role string, p *authpb.Permission) error {
	switch {
	case p == nil:
		return errs.ErrPermissionNotGiven
	case len(p.Key) == 0 || rangeOf(p).IsEmpty():
		return errs.ErrInvalidAuthMgmt
	}
	old, ok := s.View().roles[role]
	if !ok {
		return errs.ErrRoleNotFound
	}
	all := slices.Clone(old.KeyPermission)
	at := sort.Search(len(all), func(i int) bool { return bytes.Compare(all[i].Key, p.Key) >= 0 })
	if at < len(all) && isRange(p.Key, p.RangeEnd)(all[at]) {
		all[at] = p
	} else {
		all = append(all, p)
		sort.Slice(all, func(i, j int) bool { return bytes.Compare(all[i].Key, all[j].Key) < 0 })
	}
	s.change(func(v *View) { v.putRole(&authpb.Role{Name: old.Name, KeyPermission: all}) })
	return nil
}

func rangeOf(p *authpb.Permission) base.KeyRange { return base.KeyRange{Key: p.Key, End: p.RangeEnd} }

func isRange(key, end []byte) func(*authpb.Permission) bool {
	return func(p *authpb.Permission) bool { return bytes.Equal(p.Key, key) && bytes.Equal(p.RangeEnd, end) }
}

// RevokePermission revokes the permission for exactly this range.
func (s *Store) RevokePermission(role string, key, end []byte) error {
	old, ok := s.View().roles[role]
	if !ok {
		return errs.ErrRoleNotFound
	}
	left := slices.DeleteFunc(slices.Clone(old.KeyPermission), isRange(key, end))
	if len(left) == len(old.KeyPermission) {
		return errs.ErrPermissionNotGranted
	}
	s.change(func(v *View) { v.putRole(&authpb.Role{Name: old.Name, KeyPermission: left}) })
	return nil
}
