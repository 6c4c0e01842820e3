package rafthttp

import (
	"syscall"
	"time"
)

func setRetransmissionLimit(fd uintptr, limit time.Duration) error {
	seconds := max(1, int(limit/time.Second))
	return syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_RXT_CONNDROPTIME, seconds)
}
