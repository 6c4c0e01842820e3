package sim

import "testing"

// skipIfShort leaves a test to "make test-all".
func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("long simulation; run make test-all SUITE=sim")
	}
}
