package rafthttp

import (
	"syscall"
	"time"
)

// tcpMaxRT is TCP_MAXRT, in seconds.
const tcpMaxRT = 5

func setRetransmissionLimit(fd uintptr, limit time.Duration) error {
	seconds := max(1, int(limit/time.Second))
	return syscall.SetsockoptInt(syscall.Handle(fd), syscall.IPPROTO_TCP, tcpMaxRT, seconds)
}
