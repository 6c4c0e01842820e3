package authfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"

	"keelson/internal/base/vfs"
)

const example = `
roles:
  app:
  - {permission: write, key: c, range-end: e}
  - {permission: readwrite, prefix: /app/}
  - {permission: read, key: b}
  reader:
  - {permission: read, prefix: ""}
users:
  root: {password-file: secret, roles: [root]}
  app: {password-file: secret, roles: [reader, app, app]}
  apiserver: {roles: [root]}
  viewer: {roles: [reader]}
`

// load loads a users file whose directory also has the password file "secret".
func load(t *testing.T, text, secret string) (*File, error) {
	t.Helper()
	dir := t.TempDir()
	for name, content := range map[string]string{"users.yaml": text, "secret": secret} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return Load(vfs.OS{}, filepath.Join(dir, "users.yaml"))
}

func mustLoad(t *testing.T, text, secret string) *File {
	t.Helper()
	f, err := load(t, text, secret)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestLoad(t *testing.T) {
	got := mustLoad(t, example, " pw\n\n")
	want := &File{
		Roles: []Role{
			{"app", []Permission{
				{authpb.Permission_READWRITE, "/app/", "/app0"},
				{authpb.Permission_READ, "b", ""},
				{authpb.Permission_WRITE, "c", "e"},
			}},
			{"reader", []Permission{{authpb.Permission_READ, "\x00", "\x00"}}},
		},
		Users: []User{
			{"apiserver", "", []string{"root"}},
			{"app", " pw\n", []string{"app", "reader"}},
			{"root", " pw\n", []string{"root"}},
			{"viewer", "", []string{"reader"}},
		},
	}
	if !got.Equal(want) {
		t.Errorf("Load returned\n%+v, want\n%+v", got, want)
	}
}

func TestInvalidFiles(t *testing.T) {
	const users = "users:\n  root: {roles: [root]}\n"
	role := func(permissions string) string { return users + "roles: {a: [" + permissions + "]}" }
	for _, c := range []struct{ text, secret, want string }{
		{"# nothing\n", "", "the file is empty"},
		{"users: {root: {}}", "", "must name the user root with the role root"},
		{users + "prun: true", "", `line 3: unknown field "prun"`},
		{users + "  a: {password: x}", "", `unknown field "password"`},
		{users + "  root: {}", "", "already defined"},
		{users + "---\n" + users, "", "more than one YAML document"},
		{users + "  a: {roles: [b]}", "", `the role "b" is not defined`},
		{users + `  "": {}`, "", "the name is empty"},
		{users + "  a:\n    password-file:\n", "", "must name a file"},
		{users + "  a: {password-file: missing}", "", "missing"},
		{users + "  a: {password-file: secret}", "\n", "is empty"},
		{users + "  a: {password-file: secret}", strings.Repeat("x", 73), "longer than 72 bytes"},
		{users + "roles: {root: []}", "", "built in"},
		{role("{permission: all, key: a}"), "", "must be read, write or readwrite"},
		{role("{permission: read, prefix: null}"), "", "needs either"},
		{role("{permission: read, prefix: a, key: a}"), "", "needs either"},
		{role("{permission: read, prefix: a, range-end: b}"), "", "needs either"},
		{role(`{permission: read, key: ""}`), "", "key is empty"},
		{role("{permission: read, key: b, range-end: a}"), "", "does not come after"},
		{role("{permission: read, prefix: a}, {permission: write, key: a, range-end: b}"), "", "the same keys"},
	} {
		_, err := load(t, c.text, c.secret)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("loading %q: got error %v, want one with %q", c.text, err, c.want)
		}
	}
}

func TestDigestCoversEverythingButPasswords(t *testing.T) {
	first := mustLoad(t, example, "one")
	other := mustLoad(t, "# a comment\n"+example, "two")
	if first.Digest() != other.Digest() || first.Equal(other) {
		t.Error("files that differ only in a password must have the same digest, but must not be equal")
	}
	for _, edit := range [][2]string{
		{"users:", "prune: true\nusers:"},
		{"permission: write", "permission: read"},
		{"range-end: e", "range-end: f"},
		{"viewer", "guest"},
		{"[reader, app, app]", "[app]"},
		{"apiserver: {", "apiserver: {password-file: secret, "},
	} {
		edited := mustLoad(t, strings.Replace(example, edit[0], edit[1], 1), "one")
		if edited.Digest() == first.Digest() {
			t.Errorf("replacing %q with %q left the digest unchanged, want another digest", edit[0], edit[1])
		}
	}
}

func TestIsRoot(t *testing.T) {
	f := mustLoad(t, example, "pw\n")
	for _, c := range []struct {
		user, password, commonName string
		want                       bool
	}{
		{"root", "pw", "", true},
		{"root", "pw", "viewer", true},
		{"apiserver", "", "apiserver", true},
		{"", "", "apiserver", true},
		{"", "", "root", true},
		{"root", "wrong", "", false},
		{"root", "", "root", false},
		{"app", "pw", "", false},
		{"apiserver", "", "", false},
		{"apiserver", "", "viewer", false},
		{"", "", "viewer", false},
		{"nobody", "", "nobody", false},
		{"", "", "", false},
	} {
		if got := f.IsRoot(c.user, c.password, c.commonName); got != c.want {
			t.Errorf("IsRoot(%q, %q, %q) = %t, want %t", c.user, c.password, c.commonName, got, c.want)
		}
	}
}
