package lifecycle

import (
	"os"
	"os/signal"
	"syscall"
)

// HoldSignals delays SIGINT, SIGTERM and SIGHUP until the returned release function is called, which
// resends the first held signal to the process. As soon as a signal is held, onSignal is called in another
// goroutine, so that work that must not stop halfway can clean up. HoldSignals affects the whole process,
// so only a main package may hand it to other code.
func HoldSignals(onSignal func()) (release func()) {
	held := make(chan os.Signal, 1)
	for _, sig := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
		if !signal.Ignored(sig) { // a signal may be ignored, for example under nohup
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
