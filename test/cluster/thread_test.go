package cluster

import "runtime"

// A thread is an OS thread that runs functions sequentially. It starts a network's members and lives
// as long as the network, because the kernel kills a member when the thread that started it exits
// (see harness.DieWithParent). Any other thread may be terminated by the Go runtime, for example when a
// goroutine returns while locked to it.
type thread struct{ work chan func() }

func newThread() *thread {
	h := &thread{work: make(chan func())}
	go func() {
		runtime.LockOSThread() // without an unlock, the thread ends with this goroutine
		for f := range h.work {
			f()
		}
	}()
	return h
}

// do runs f on the thread and returns its error.
func (h *thread) do(f func() error) error {
	done := make(chan error, 1)
	h.work <- func() { done <- f() }
	return <-done
}

// end terminates the thread, and with it every process that the thread started.
func (h *thread) end() { close(h.work) }
