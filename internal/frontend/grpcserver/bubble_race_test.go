//go:build race

package grpcserver

import (
	"runtime"
	"testing"
	"testing/synctest"
)

// inBubble is synctest.Test on a single CPU. In Go 1.26, all timers of a bubble share one race context, and a timer
// that is already due runs on the thread that sets it. The race detector crashes if two threads do that at once,
// and bufconn sets such timers for each connection and each expired deadline. Races are still detected on one CPU.
func inBubble(t *testing.T, f func(*testing.T)) {
	previous := runtime.GOMAXPROCS(1)
	defer runtime.GOMAXPROCS(previous)
	synctest.Test(t, f)
}
