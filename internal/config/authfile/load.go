package authfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.yaml.in/yaml/v3"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
)

// A file that exceeds one of these limits is invalid.
const (
	maxFileBytes = 1 << 20
	// maxUsers is low because every password file is read once per second, and every password is compared with its
	// bcrypt hash at startup.
	maxUsers = 1000
	// maxPasswordBytes is the limit of bcrypt.
	maxPasswordBytes = 72
)

// document, userEntry and permissionEntry are the syntax of the file.
type document struct {
	Roles map[string][]permissionEntry `yaml:"roles"`
	Users map[string]userEntry         `yaml:"users"`
	Prune bool                         `yaml:"prune"`
}

type userEntry struct {
	// PasswordFile is a node so that an empty value, as a template may leave behind, is not taken for "no password".
	PasswordFile yaml.Node `yaml:"password-file"`
	Roles        []string  `yaml:"roles"`
}

type permissionEntry struct {
	Permission string  `yaml:"permission"`
	Prefix     *string `yaml:"prefix"`
	Key        *string `yaml:"key"`
	RangeEnd   *string `yaml:"range-end"`
}

// Load reads and checks the named file and the password files that it refers to. Relative names of password files
// start at the file's directory. Every call opens the files by name, so it follows replaced symbolic links.
func Load(fsys vfs.FS, name string) (*File, error) {
	data, err := vfs.ReadFile(fsys, name, maxFileBytes)
	if err != nil {
		return nil, err
	}
	doc, err := decode(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	f, err := doc.resolve(fsys, filepath.Dir(name))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return f, nil
}

// unknownField matches the YAML library's message for an unknown field, which names a Go type.
var unknownField = regexp.MustCompile(`field (.*) not found in type \S+`)

func decode(data []byte) (*document, error) {
	d := yaml.NewDecoder(bytes.NewReader(data))
	d.KnownFields(true)
	var doc document
	err := d.Decode(&doc)
	var mismatch *yaml.TypeError
	switch {
	case errors.Is(err, io.EOF):
		return nil, errors.New("the file is empty")
	case errors.As(err, &mismatch):
		return nil, errors.New(unknownField.ReplaceAllString(mismatch.Errors[0], `unknown field "$1"`))
	case err != nil:
		return nil, err
	}
	if err := d.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, errors.New("the file has more than one YAML document")
	}
	return &doc, nil
}

// resolve checks the document and reads its password files.
func (d *document) resolve(fsys vfs.FS, dir string) (*File, error) {
	if !slices.Contains(d.Users[root].Roles, root) {
		return nil, errors.New("the file must name the user root with the role root")
	}
	if len(d.Users) > maxUsers {
		return nil, fmt.Errorf("the file names %d users, but at most %d are allowed", len(d.Users), maxUsers)
	}
	f := &File{Prune: d.Prune}
	for _, name := range slices.Sorted(maps.Keys(d.Roles)) {
		r, err := d.role(name)
		if err != nil {
			return nil, fmt.Errorf("role %q: %w", name, err)
		}
		f.Roles = append(f.Roles, r)
	}
	for _, name := range slices.Sorted(maps.Keys(d.Users)) {
		u, err := d.user(name, fsys, dir)
		if err != nil {
			return nil, fmt.Errorf("user %q: %w", name, err)
		}
		f.Users = append(f.Users, u)
	}
	return f, nil
}

func (d *document) role(name string) (Role, error) {
	switch name {
	case "":
		return Role{}, errors.New("the name is empty")
	case root:
		return Role{}, errors.New("this role is built in and has all permissions; remove it from roles")
	}
	r := Role{Name: name}
	for _, e := range d.Roles[name] {
		p, err := e.permission()
		if err != nil {
			return Role{}, err
		}
		r.Permissions = append(r.Permissions, p)
	}
	slices.SortFunc(r.Permissions, compareRanges)
	for i := 1; i < len(r.Permissions); i++ {
		if compareRanges(r.Permissions[i-1], r.Permissions[i]) == 0 {
			return Role{}, fmt.Errorf("two permissions cover the same keys at %q; keep one", r.Permissions[i].Key)
		}
	}
	return r, nil
}

func compareRanges(a, b Permission) int {
	return cmp.Or(strings.Compare(a.Key, b.Key), strings.Compare(a.RangeEnd, b.RangeEnd))
}

var permissionTypes = map[string]authpb.Permission_Type{
	"read":      authpb.Permission_READ,
	"write":     authpb.Permission_WRITE,
	"readwrite": authpb.Permission_READWRITE,
}

func (e permissionEntry) permission() (Permission, error) {
	kind, ok := permissionTypes[e.Permission]
	if !ok {
		return Permission{}, fmt.Errorf("permission is %q, but must be read, write or readwrite", e.Permission)
	}
	var keys base.KeyRange
	switch {
	case (e.Prefix == nil) == (e.Key == nil), e.Prefix != nil && e.RangeEnd != nil:
		return Permission{}, errors.New("a permission needs either prefix, or key, or key and range-end")
	case e.Prefix != nil && *e.Prefix == "":
		keys = base.KeyRange{Key: []byte{0}, End: []byte{0}} // all keys, as etcdctl writes it
	case e.Prefix != nil:
		keys = base.PrefixRange([]byte(*e.Prefix))
	case *e.Key == "":
		return Permission{}, errors.New("key is empty")
	case e.RangeEnd != nil:
		keys = base.KeyRange{Key: []byte(*e.Key), End: []byte(*e.RangeEnd)}
	default:
		keys = base.KeyRange{Key: []byte(*e.Key)}
	}
	if keys.IsEmpty() {
		return Permission{}, fmt.Errorf("range-end %q does not come after key %q", keys.End, keys.Key)
	}
	return Permission{Type: kind, Key: string(keys.Key), RangeEnd: string(keys.End)}, nil
}

func (d *document) user(name string, fsys vfs.FS, dir string) (User, error) {
	if name == "" {
		return User{}, errors.New("the name is empty")
	}
	e := d.Users[name]
	u := User{Name: name, Roles: slices.Compact(slices.Sorted(slices.Values(e.Roles)))}
	for _, role := range u.Roles {
		if _, ok := d.Roles[role]; !ok && role != root {
			return User{}, fmt.Errorf("the role %q is not defined under roles", role)
		}
	}
	if e.PasswordFile.IsZero() {
		return u, nil
	}
	var file string
	if err := e.PasswordFile.Decode(&file); err != nil || file == "" {
		return User{}, errors.New("password-file must name a file; leave it out for a user without a password")
	}
	if !filepath.IsAbs(file) {
		file = filepath.Join(dir, file)
	}
	var err error
	u.Password, err = readPassword(fsys, file)
	return u, err
}

// readPassword returns the content of a password file without its final newline.
func readPassword(fsys vfs.FS, name string) (string, error) {
	data, err := vfs.ReadFile(fsys, name, maxFileBytes)
	if err != nil {
		return "", err
	}
	password := strings.TrimSuffix(string(data), "\n")
	switch {
	case password == "":
		return "", fmt.Errorf("the password file %s is empty", name)
	case len(password) > maxPasswordBytes:
		return "", fmt.Errorf("the password in %s is longer than %d bytes", name, maxPasswordBytes)
	}
	return password, nil
}
