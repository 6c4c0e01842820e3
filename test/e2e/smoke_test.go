package e2e

import "testing"

// TestSmoke checks that the three programs work together on a cluster of three members. Unlike the
// other end-to-end tests, it is part of "make test".
func TestSmoke(t *testing.T) {
	t.Parallel()
	buildTools(t)
	playScript(t, "smoke.txt")
}
