//go:build unix && (!linux || race)

package socket

import "syscall"

// Other systems have no stable interface for raw system calls, and the race detector has to see the ordinary ones.

func read(fd uintptr, b []byte) (int, error)  { return syscall.Read(int(fd), b) }
func write(fd uintptr, b []byte) (int, error) { return syscall.Write(int(fd), b) }
