package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"

	// The same as in main_test.go, for the third binary.
	_ "keelson/internal/cli/etcdutl"
)

// TestOperatorsDay does the usual work of an operator on a cluster, from the first start to the
// recovery from failures. It uses only the three binaries.
func TestOperatorsDay(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	playScript(t, "operators-day.txt")
}

// TestDisasterDay loses keys, most members and all members of a cluster with TLS, encrypted members
// and backups under load. Of the acknowledged writes none are missing afterwards, or exactly those
// that the tools have named.
func TestDisasterDay(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	ca := newAuthority(t, "disaster")
	certs := ca.issue("all")
	dir := t.TempDir()
	file := func(name, text string) string {
		name = filepath.Join(dir, name)
		if err := os.WriteFile(name, []byte(text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	own, other := must(age.GenerateX25519Identity())(t), must(age.GenerateX25519Identity())(t)
	playScript(
		t,
		"disaster-day.txt",
		"ETCDCTL_CACERT="+ca.caFile,
		"ETCDCTL_CERT="+certs.certFile,
		"ETCDCTL_KEY="+certs.keyFile,
		"RECIPIENTS="+file(
			"recipients",
			own.Recipient().String(),
		),
		"IDENTITY="+file("identity", own.String()),
		"OTHER="+file("other", other.String()),
	)
}

// TestDivergence: the process of a member that differs stops serving, repairs it and serves again.
func TestDivergence(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	playScript(t, "divergence.txt")
}

// buildTools builds etcdctl and etcdutl.
func buildTools(t *testing.T) {
	t.Helper()
	for _, pkg := range []string{"./cmd/etcdctl", "./cmd/etcdutl"} {
		if err := build(pkg); err != nil {
			t.Fatal(err)
		}
	}
}
