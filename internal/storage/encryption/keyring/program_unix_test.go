//go:build unix

package keyring_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption/keyring"
)

func TestRunProgram(t *testing.T) {
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	if out, err := keyring.RunProgram(t.Context(), "pwd", nil); err != nil || string(out) != dir+"\n" {
		t.Errorf("RunProgram(\"pwd\") = %q, %v; want %q, nil", out, err, dir+"\n")
	}
	for program, want := range map[string]string{
		"false":            "exit status 1; run it as this user",
		"yes":              "run it as this user",
		"/no/such/program": "no such file",
	} {
		if _, err := keyring.RunProgram(t.Context(), program, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("RunProgram(%q) error = %v, want it to contain %q", program, err, want)
		}
	}
}

func TestProgramInheritsNoSecrets(t *testing.T) {
	t.Setenv("OLD_KEYS", keyText("old"))
	t.Setenv("AWS_SECRET_ACCESS_KEY", "for backups")
	t.Setenv("VAULT_ADDR", "for the program")
	s := newHarness(t)
	o := s.options("command:get-keys,env:OLD_KEYS")
	var environ []byte
	o.RunProgram = func(ctx context.Context, _ string, withheld []string) (_ []byte, err error) {
		environ, err = keyring.RunProgram(ctx, "env", withheld)
		return []byte(keyText("new")), err
	}
	_, err := keyring.Open(t.Context(), o)
	s.must(err)
	for name, want := range map[string]bool{"OLD_KEYS": false, "AWS_SECRET_ACCESS_KEY": false, "VAULT_ADDR": true} {
		got := strings.Contains("\n"+string(environ), "\n"+name+"=")
		if got != want {
			t.Errorf("the program has the variable %s: got %v, want %v", name, got, want)
		}
	}
}

func TestWarnsOfExposedKeyFile(t *testing.T) {
	for mode, want := range map[os.FileMode]int{0o600: 0, 0o440: 0, 0o644: 1, 0o660: 1} {
		s := newHarness(t)
		dir := t.TempDir()
		file := filepath.Join(dir, "keys")
		s.must(os.WriteFile(file, []byte(keyText("a")), 0o600))
		s.must(os.Chmod(file, mode))
		o := s.options("file:" + file)
		o.FS, o.Member = vfs.OS{}, dir
		_, err := keyring.Open(t.Context(), o)
		s.must(err)
		got := s.logged("other users have access")
		if got != want {
			t.Errorf("mode %v: got %d warnings, want %d", mode, got, want)
		}
	}
}
