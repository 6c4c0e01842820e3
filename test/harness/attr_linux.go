package harness

import "syscall"

// DieWithParent returns attributes that make the kernel kill a child when the thread that started it ends,
// which is at the latest when the test binary exits.
func DieWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
