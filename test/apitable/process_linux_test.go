package apitable

import "syscall"

// dieWithParent makes the kernel kill the member when the test process ends.
func dieWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
