package proc

import "syscall"

// endWithUs puts the child in its own process group, so that Ctrl-C at the terminal reaches only this
// program, which then stops its members. If this program exits first, the kernel kills the child.
func endWithUs() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
