package authfile

import (
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"reflect"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
)

// root is the name of the user and the role with all permissions.
const root = "root"

// File is a valid users file together with its passwords. It must not be changed. Its lists are sorted, so two files
// that differ only in order, layout or comments are equal.
type File struct {
	Roles []Role // by name; never includes root, which is built in
	Users []User // by name; always includes root, with the role root
	// Prune is set if the users and roles that the file does not name are to be deleted.
	Prune bool
}

// Role is a role with its permissions.
type Role struct {
	Name        string
	Permissions []Permission // by key and range end; no range appears twice
}

// Permission allows access to a key, or to a range of keys if RangeEnd is not empty.
type Permission struct {
	Type          authpb.Permission_Type
	Key, RangeEnd string
}

// User is a user with its roles.
type User struct {
	Name     string
	Password string   // empty if the user logs in only by certificate
	Roles    []string // each is root or one of the file's roles
}

// Equal reports whether two files declare the same users, passwords and roles. Either may be nil.
func (f *File) Equal(other *File) bool { return reflect.DeepEqual(f, other) }

// Digest identifies the file's content. It covers whether each user has a password but not the password itself,
// because a fast hash would let whoever sees the digest guess passwords offline.
func (f *File) Digest() string {
	b := fmt.Appendf(nil, "prune %t\n", f.Prune)
	for _, r := range f.Roles {
		b = fmt.Appendf(b, "role %x\n", r.Name)
		for _, p := range r.Permissions {
			b = fmt.Appendf(b, "permission %d %x %x\n", p.Type, p.Key, p.RangeEnd)
		}
	}
	for _, u := range f.Users {
		b = fmt.Appendf(b, "user %x %t %x\n", u.Name, u.Password != "", u.Roles)
	}
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

// IsRoot reports whether the credentials prove that a client is a user to whom the file gives the root role. It is for
// members that have no store of users yet.
//
// A named user must present its password or, if it has none, a certificate in its name: commonName is the common name
// of the client's verified certificate, or "" if there is none. If user is empty, the certificate alone names and
// proves the user, as on a running member. The caller should limit the rate of attempts, because the check is fast.
func (f *File) IsRoot(user, password, commonName string) bool {
	byCertificate := user == ""
	if byCertificate {
		user = commonName
	}
	var found User
	for _, u := range f.Users {
		if u.Name == user {
			found = u
		}
	}
	// Comparing hashes hides the length of the password, too.
	got, want := sha256.Sum256([]byte(password)), sha256.Sum256([]byte(found.Password))
	proved := subtle.ConstantTimeCompare(got[:], want[:]) == 1
	if byCertificate || found.Password == "" {
		proved = commonName == user
	}
	return proved && slices.Contains(found.Roles, root)
}
