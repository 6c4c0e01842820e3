package etcdctl

import (
	"os"
	"path/filepath"
	"testing"
)

// save writes the given content to the named file in the same way that a command would.
func save(t *testing.T, name, content string) error {
	t.Helper()
	f, err := createOut(name)
	if err != nil {
		return err
	}
	if _, err := f.WriteString(content); err != nil {
		t.Fatal(err)
	}
	return f.commit()
}

func wantFile(t *testing.T, name, content string) {
	t.Helper()
	if b, err := os.ReadFile(name); err != nil || string(b) != content {
		t.Errorf("ReadFile(%q) = %q, %v; want %q", filepath.Base(name), b, err, content)
	}
}

// TestOutFileLinks checks that a symbolic link is preserved, whether or not its target exists.
func TestOutFileLinks(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "backups", "today"), filepath.Join(dir, "latest")
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(filepath.Join("backups", "today"), link); err != nil {
		t.Fatal(err)
	}
	for _, content := range []string{"one", "two"} {
		if err := save(t, link, content); err != nil {
			t.Fatal(err)
		}
		wantFile(t, file, content)
		if to, err := os.Readlink(link); err != nil || to != filepath.Join("backups", "today") {
			t.Errorf("the link is gone: %q %v", to, err)
		}
	}
}

// TestOutFilePlanted checks that a link or a readable file that another user has planted at NAME.part is not
// written to.
func TestOutFilePlanted(t *testing.T) {
	dir := t.TempDir()
	name, victim := filepath.Join(dir, "s.db"), filepath.Join(dir, "victim")
	if err := os.WriteFile(victim, []byte("precious"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, plant := range []func() error{
		func() error { return os.Symlink(victim, name+".part") },
		func() error { return os.Link(victim, name+".part") },
		func() error { return os.WriteFile(name+".part", []byte("left over"), 0o644) },
	} {
		if err := plant(); err != nil {
			t.Fatal(err)
		}
		if err := save(t, name, "secret"); err != nil {
			t.Fatal(err)
		}
		wantFile(t, victim, "precious")
		wantFile(t, name, "secret")
		if st, err := os.Lstat(name); err != nil || !st.Mode().IsRegular() || st.Mode().Perm()&0o077 != 0 {
			t.Errorf("Lstat = %v, %v; want a private regular file", st.Mode(), err)
		}
	}
}

// TestOutFileTwice checks that when two commands write to the same name, neither renames or removes the
// other's incomplete file.
func TestOutFileTwice(t *testing.T) {
	name := filepath.Join(t.TempDir(), "s.db")
	first, err := createOut(name)
	if err != nil {
		t.Fatal(err)
	}
	second, err := createOut(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := first.commit(); err == nil {
		t.Error("the first published the second's bytes")
	}
	if err := first.discard(); err != nil {
		t.Error(err)
	}
	if _, err := second.WriteString("whole"); err != nil {
		t.Fatal(err)
	}
	if err := second.commit(); err != nil {
		t.Fatal(err)
	}
	wantFile(t, name, "whole")
}
