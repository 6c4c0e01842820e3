//go:build !race

package socket

import (
	"syscall"
	"unsafe"
)

// rawBytes is the largest transfer that is made without telling the runtime. The runtime cannot interrupt such a call
// or lend its CPU to other goroutines, so the call has to be short.
const rawBytes = 128 << 10

func read(fd uintptr, b []byte) (int, error)  { return call(syscall.SYS_READ, fd, b) }
func write(fd uintptr, b []byte) (int, error) { return call(syscall.SYS_WRITE, fd, b) }

// call reads or writes a nonblocking socket. It must never be used for files: a stalled disk would stop the garbage
// collector, and with it the whole process.
func call(trap, fd uintptr, b []byte) (int, error) {
	var n uintptr
	var errno syscall.Errno
	if len(b) <= rawBytes {
		n, _, errno = syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	} else {
		n, _, errno = syscall.Syscall(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)))
	}
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
