//go:build unix

package main

import (
	"errors"
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// reap waits for orphaned processes if this is process 1, as in a container. Otherwise they would
// stay as zombies. It collects the exit status of every child. While children is locked it collects
// none: the server waits for a program that it has started (test/arch checks that it starts no
// others). The goroutine runs until the process ends.
func reap(children *sync.Mutex) {
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, syscall.SIGCHLD)
	for {
		children.Lock()
		// One signal may be for several children.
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
