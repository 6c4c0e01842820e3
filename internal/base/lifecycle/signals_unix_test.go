//go:build unix

package lifecycle

import (
	"os"
	"os/signal"
	"syscall"
	"testing"
)

// TestHoldSignals checks that a signal that arrives while signals are held is sent again on release.
func TestHoldSignals(t *testing.T) {
	seen := make(chan os.Signal, 1)
	signal.Notify(seen, syscall.SIGTERM)
	defer signal.Stop(seen)
	noticed := make(chan struct{})
	release := HoldSignals(func() { close(noticed) })
	if err := syscall.Kill(os.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-seen
	<-noticed
	release()
	<-seen
}
