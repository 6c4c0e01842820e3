package lifecycle

import (
	"os"
	"os/signal"
	"syscall"
)

// HoldSignals delays SIGINT, SIGTERM and SIGHUP until release is called, which sends the first of them
// to the process again. It is for short work that should not stop halfway. It affects the whole process,
// so only a main package passes it on.
func HoldSignals() (release func()) {
	held := make(chan os.Signal, 1)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		if !signal.Ignored(sig) { // as under nohup
			signal.Notify(held, sig)
		}
	}
	return func() {
		signal.Stop(held)
		if len(held) == 0 {
			return
		}
		self, err := os.FindProcess(os.Getpid())
		if err == nil && self.Signal(<-held) != nil {
			_ = self.Kill() // Windows cannot send other signals
		}
	}
}
