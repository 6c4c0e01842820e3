package auth

import (
	"go.etcd.io/etcd/api/v3/authpb"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// Identity holds a user's name and the auth store revision at which the user was authenticated.
type Identity struct {
	Name     string
	Revision uint64
}

// Caller is the user who made a request, with the permissions recorded in the View that created it.
// The zero value may do everything, as when authentication is disabled.
type Caller struct {
	view     *View
	identity *Identity // nil if the caller is not authenticated
}

// Name returns the user's name, or "" if the caller is not authenticated. The name and the revision are
// stored in the log.
func (c Caller) Name() string {
	if c.identity == nil {
		return ""
	}
	return c.identity.Name
}

// Revision returns the revision of the caller's identity, or 0 if the caller is not authenticated.
func (c Caller) Revision() uint64 {
	if c.identity == nil {
		return 0
	}
	return c.identity.Revision
}

// Rights is a comparable key for a caller's permissions: callers with equal Rights have the same
// permissions.
type Rights struct {
	name            string
	identity, store uint64
}

// Rights returns the caller's Rights.
func (c Caller) Rights() Rights {
	r := Rights{name: c.Name(), identity: c.Revision()}
	if c.view != nil {
		r.store = c.view.revision
	}
	return r
}

// MayAll reports whether everything is permitted because authentication is off.
func (c Caller) MayAll() bool { return c.view == nil }

// CheckKnown returns an error if the caller is not authenticated.
func (c Caller) CheckKnown() error {
	if c.view != nil && c.identity == nil {
		return errs.ErrUserEmpty
	}
	return nil
}

// CheckRoot returns an error unless the caller has the root role. It accepts an identity from an older
// revision of the store.
func (c Caller) CheckRoot() error {
	if c.MayAll() {
		return nil
	}
	if c.Name() == "" {
		return errs.ErrUserEmpty
	}
	u, ok := c.view.users[c.identity.Name]
	switch {
	case !ok:
		return errs.ErrUserNotFound
	case !u.root:
		return errs.ErrPermissionDenied
	}
	return nil
}

// CheckRead returns an error unless the caller may read all keys of a range.
func (c Caller) CheckRead(kr base.KeyRange) error {
	return c.check(kr, authpb.Permission_READ)
}

// CheckWrite returns an error unless the caller may put and delete all keys of a range.
func (c Caller) CheckWrite(kr base.KeyRange) error {
	return c.check(kr, authpb.Permission_WRITE)
}

func (c Caller) check(kr base.KeyRange, do authpb.Permission_Type) error {
	if c.MayAll() {
		return nil
	}
	switch rev := c.Revision(); {
	case rev == 0:
		return errs.ErrUserEmpty
	case rev < c.view.revision:
		return errs.ErrAuthOldRevision
	}
	u, ok := c.view.users[c.identity.Name]
	if !ok || !u.root && !u.may(do, kr) {
		return errs.ErrPermissionDenied
	}
	return nil
}

// CheckStill returns ErrAuthOldRevision if the store has changed since the caller was authenticated.
// Call it after a read, because the data that was read may be newer than the permission check.
func (c Caller) CheckStill(s *Store) error {
	if c.view != nil && c.Revision() != 0 && c.Revision() != s.View().revision {
		return errs.ErrAuthOldRevision
	}
	return nil
}

// CheckUnchanged is like CheckStill, for requests that accept an identity from an older revision. It
// fails only if the store has changed since the Caller was created.
func (c Caller) CheckUnchanged(s *Store) error {
	if c.view != nil && c.view.revision != s.View().revision {
		return errs.ErrAuthOldRevision
	}
	return nil
}
