package e2e

import "testing"

// skipIfShort skips a test in short mode, leaving it to "make test-all".
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("end-to-end test; run make test-all SUITE=e2e")
	}
}
