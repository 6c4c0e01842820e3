package lifecycle

import (
	"os"
	"os/signal"
	"syscall"
)

// HoldSignals delays SIGINT, SIGTERM and SIGHUP until release is called, which sends the first of them
// to the process again. When that signal arrives, onSignal is called in another goroutine, so that work
// that must not stop halfway can clean up. HoldSignals affects the whole process, so only a main package
// passes it on.
func HoldSignals(onSignal func()) (release func()) {
	held := make(chan os.Signal, 1)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		if !signal.Ignored(sig) { // as under nohup
			signal.Notify(held, sig)
		}
	}
	first := make(chan os.Signal)
	go func() {
		sig := <-held
		if sig != nil {
			onSignal()
		}
		first <- sig
	}()
	return func() {
		signal.Stop(held)
		close(held)
		sig := <-first
		if sig == nil {
			return
		}
		self, err := os.FindProcess(os.Getpid())
		if err == nil && self.Signal(sig) != nil {
			_ = self.Kill() // Windows cannot send other signals
		}
	}
}
