package e2e

import (
	"testing"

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
	playScript(
		t,
		"disaster-day.txt",
		"ETCDCTL_CACERT="+ca.caFile,
		"ETCDCTL_CERT="+certs.certFile,
		"ETCDCTL_KEY="+certs.keyFile,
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
