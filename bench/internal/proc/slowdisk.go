package proc

import "os/exec"

// SlowDisk adds a delay to every fsync and fdatasync of the members that use it. The members run unmodified, and
// sleep in the kernel during the delay as they would on a slow device.
//
// It relies on a seccomp filter that hands those two system calls to this process, which lets each of them continue
// after the delay. That needs Linux 5.5 but no privileges. The CPU time for the timing is charged to this process. A
// member pays for one more context switch per sync.
//
// A SlowDisk lasts until this process exits, because a seccomp filter cannot be removed.
type SlowDisk struct {
	calls chan func() // run on the one thread that has the filter, whose children inherit it
}

// start starts a command whose syncs are delayed. If d is nil, they are not.
func (d *SlowDisk) start(cmd *exec.Cmd) error {
	if d == nil {
		return cmd.Start()
	}
	started := make(chan error)
	d.calls <- func() { started <- cmd.Start() }
	return <-started
}
