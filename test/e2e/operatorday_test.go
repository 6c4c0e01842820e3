package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"

	// This import defeats the test cache for the third binary, as in main_test.go.
	_ "keelson/internal/cli/etcdutl"
	"keelson/test/harness"
)

// TestOperatorsDay performs an operator's usual tasks on a cluster, from bootstrap to failure
// recovery, using only the three binaries.
func TestOperatorsDay(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	playScript(t, "operators-day.txt")
}

// TestDisasterDay takes a cluster that is under load and uses TLS, encryption and backups, and makes it lose
// some keys, then most members, and then all members. Afterwards, the only acknowledged writes missing must be
// exactly those that the tools reported as lost.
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

// TestDivergence checks that a diverged member stops serving, repairs itself and serves again.
func TestDivergence(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	playScript(t, "divergence.txt")
}

// buildTools builds etcdctl and etcdutl.
func buildTools(t *testing.T) {
	t.Helper()
	harness.Program(t, "etcdctl")
	harness.Program(t, "etcdutl")
}
