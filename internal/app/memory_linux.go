package app

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// lockMemory locks all present and future memory of this process in RAM, when it is first used. It
// returns an error if the process may lock only a part, because it would fail later.
func lockMemory() error {
	var r unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &r); err != nil {
		return fmt.Errorf("memory-mlock: %w", err)
	}
	if r.Cur != unix.RLIM_INFINITY && !mayLockAll() {
		return errors.New(
			"memory-mlock: this process may not lock all of its memory; raise its limit (ulimit -l unlimited, LimitMEMLOCK=infinity)",
		)
	}
	if err := unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE | unix.MCL_ONFAULT); err != nil {
		return fmt.Errorf("memory-mlock: %w", err)
	}
	return nil
}

// mayLockAll reports whether the limit does not apply to this process.
func mayLockAll() bool {
	var caps [2]unix.CapUserData // version 3 has 64 bits
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	return unix.Capget(&header, &caps[0]) == nil && caps[0].Effective&(1<<unix.CAP_IPC_LOCK) != 0
}
