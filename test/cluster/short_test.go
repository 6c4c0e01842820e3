package cluster

import "testing"

// skipIfShort skips a test in short mode, leaving it to "make test-all".
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("fault injection in real clusters; run make test-all SUITE=cluster")
	}
}
