package proc

import (
	"fmt"
	"log"
	"runtime"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// NewSlowDisk returns a SlowDisk with the given delay.
func NewSlowDisk(delay time.Duration) (*SlowDisk, error) {
	d := &SlowDisk{calls: make(chan func())}
	installed := make(chan error)
	go func() {
		// The thread is never unlocked, so that no other goroutine runs under the filter.
		runtime.LockOSThread()
		listener, err := interceptSyncs()
		installed <- err
		if err != nil {
			return
		}
		go delaySyncs(listener, delay)
		for call := range d.calls {
			call()
		}
	}()
	if err := <-installed; err != nil {
		return nil, fmt.Errorf("delaying syncs needs seccomp user notifications (Linux 5.5): %w", err)
	}
	return d, nil
}

// interceptSyncs installs the filter on the calling thread, and returns the descriptor that receives its notifications.
func interceptSyncs() (listener uintptr, err error) {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 0}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FSYNC, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_FDATASYNC, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	program := &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	// Without SPEC_ALLOW, some kernels turn on mitigations that would slow the members down.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_SPEC_ALLOW
	listener, _, errno := unix.Syscall(
		unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(program)),
	)
	if errno != 0 {
		return 0, errno
	}
	return listener, nil
}

// notification is the kernel's struct seccomp_notif.
type notification struct {
	id uint64
	_  [72]byte
}

// notificationResponse is the kernel's struct seccomp_notif_resp.
type notificationResponse struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// delaySyncs lets each intercepted call continue after the delay. Delays overlap, as if each member had a device of
// its own with a deep queue. There is at most one goroutine for each thread of a member.
func delaySyncs(listener uintptr, delay time.Duration) {
	for {
		var n notification
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&n)))
		switch errno {
		case 0:
			go continueAt(listener, n.id, time.Now().Add(delay))
		case unix.EINTR, unix.ENOENT: // a signal interrupted this call or the member's
		default:
			log.Fatalf("receiving a seccomp notification: %v", errno)
		}
	}
}

func continueAt(listener uintptr, id uint64, due time.Time) {
	// Go's timers can be a millisecond late, which would be half of a typical delay.
	for time.Until(due) > 0 {
		left := unix.NsecToTimespec(int64(time.Until(due)))
		_ = unix.Nanosleep(&left, nil) // the loop handles interruptions
	}
	response := notificationResponse{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	for {
		_, _, errno := unix.Syscall(
			unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&response)),
		)
		switch errno {
		case 0, unix.ENOENT: // ENOENT means that the member was killed, or will repeat the call after a signal
			return
		case unix.EINTR:
		default:
			log.Fatalf("continuing a delayed sync, which needs Linux 5.5: %v", errno)
		}
	}
}
