package apitable

import "syscall"

// dieWithParent makes the kernel kill the member when the test process exits.
func dieWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
