package cluster

import "syscall"

// Windows cannot suspend a process, so pausing a member has no effect there.
const (
	pauseSignal  = syscall.Signal(0)
	resumeSignal = syscall.Signal(0)
)
