package sysmon

import (
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	_ "unsafe" // for go:linkname
)

// relaxedSlack is how late the monitor thread may wake up. It delays the preemption of a goroutine, which is due after
// 10 ms, and the release of a CPU during a system call that blocks unexpectedly.
const relaxedSlack = time.Millisecond

// normalSlack is the timer slack of all other threads, in nanoseconds. It is 0 unless Relax has taken effect.
var normalSlack atomic.Uintptr

// Relax raises the timer slack of the monitor thread (see PR_SET_TIMERSLACK in prctl(2)). Call it once, at the
// beginning of main. It does nothing in a program that uses cgo, or if the kernel refuses.
//
// Without privileges, a thread can change only its own slack, and no Go code ever runs on the monitor thread. Relax
// therefore has the runtime change the slack of all threads, and then changes it back on those that run goroutines.
func Relax() {
	normal := slack()
	if normal == 0 || normal >= uintptr(relaxedSlack) {
		return
	}
	_, _, errno := syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(relaxedSlack), 0)
	if errno != 0 {
		return
	}
	normalSlack.Store(normal)
	// The first call of LockOSThread starts the runtime's template thread, which inherits this thread's slack and
	// passes it on to the threads that it creates.
	restoreSlack()
	runtime.LockOSThread()
	runtime.UnlockOSThread()
	for range maxRounds {
		if onEachThread(restoreSlack) {
			return
		}
		// A thread that looks for work sleeps for some microseconds now and then. The relaxed slack makes that a
		// millisecond, so the thread can miss its turn. The pause is a system call because a Go timer would occupy
		// one of the other threads.
		pause := syscall.NsecToTimespec(int64(2 * relaxedSlack))
		_ = syscall.Nanosleep(&pause, nil) // a shorter pause costs another round at worst
	}
}

// maxRounds limits how often Relax visits the threads. BlockingSyscall corrects a thread that Relax has missed.
const maxRounds = 8

// goroutineThreads returns the number of threads other than the monitor thread and the template thread.
func goroutineThreads() int {
	all, _ := runtime.ThreadCreateProfile(nil)
	return all - 2
}

// onEachThread runs f on as many different threads as the process has for goroutines. It returns false if the runtime
// has created another thread meanwhile, in which case f has not run on all of them.
func onEachThread(f func()) (complete bool) {
	threads := goroutineThreads()
	var arrived, finished sync.WaitGroup
	arrived.Add(threads)
	for range threads {
		finished.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			f()
			arrived.Done()
			arrived.Wait()
		})
	}
	finished.Wait()
	return goroutineThreads() == threads
}

// slack returns the timer slack of the calling thread in nanoseconds, or 0 if it is unknown.
func slack() uintptr {
	ns, _, errno := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_GET_TIMERSLACK, 0, 0)
	if errno != 0 {
		return 0
	}
	return ns
}

// restoreSlack undoes Relax for the calling thread.
func restoreSlack() {
	if ns := normalSlack.Load(); ns != 0 {
		_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, ns, 0) // it has worked before
	}
}

// BlockingSyscall makes a system call on a file descriptor that is expected to wait, such as fdatasync. Other
// goroutines get the CPU at once, and the call may take any length of time without holding up the process.
func BlockingSyscall(trap, fd uintptr) syscall.Errno {
	// A thread that the monitor thread has created inherits its slack. This corrects such threads over time.
	restoreSlack()
	return blockingSyscall(trap, fd)
}

// The stack must not grow between entering and leaving a system call.
//
//go:nosplit
//go:norace
func blockingSyscall(trap, fd uintptr) syscall.Errno {
	entersyscallblock()
	_, _, errno := syscall.RawSyscall6(trap, fd, 0, 0, 0, 0, 0)
	exitsyscall()
	return errno
}

// The runtime promises to keep these two functions; see https://go.dev/issue/67401.

//go:linkname entersyscallblock runtime.entersyscallblock
func entersyscallblock()

//go:linkname exitsyscall runtime.exitsyscall
func exitsyscall()
