//go:build unix

package main

import (
	"errors"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// reap collects orphaned processes, which would otherwise remain zombies when the server runs as PID 1 in a
// container. It never returns. Because it collects the exit status of every child, it pauses while the children
// mutex is held, that is, while the server waits for a program that it started. (test/arch checks that the
// server starts programs in no other way.)
func reap(children *sync.Mutex) {
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGCHLD)
	for {
		children.Lock()
		// Signals are coalesced, so one SIGCHLD may stand for several children.
		for {
			pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
			if pid <= 0 && !errors.Is(err, syscall.EINTR) {
				break
			}
		}
		children.Unlock()
		<-ended
	}
}
