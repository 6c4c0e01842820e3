//go:build !race

package grpcserver

import (
	"testing"
	"testing/synctest"
)

// inBubble is synctest.Test. The race detector needs a variant; see bubble_race_test.go.
func inBubble(t *testing.T, f func(*testing.T)) { synctest.Test(t, f) }
