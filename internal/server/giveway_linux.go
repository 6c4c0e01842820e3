package server

import "golang.org/x/sys/unix"

// giveWay lets other threads use this processor. A thread that has just been woken for a write would
// otherwise wait for the end of this one's time slice.
func giveWay() { _, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) }
