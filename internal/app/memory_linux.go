package app

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// lockMemory locks all current and future memory of the process in RAM, each page on first use. It returns an
// error if the process may lock only part of its memory, because allocations would fail later.
func lockMemory() error {
	var r unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &r); err != nil {
		return fmt.Errorf("memory-mlock: %w", err)
	}
	if r.Cur != unix.RLIM_INFINITY && !mayLockAll() {
		return errors.New(
			"memory-mlock: this process may not lock all of its memory; " +
				"raise its limit (ulimit -l unlimited, LimitMEMLOCK=infinity)",
		)
	}
	if err := unix.Mlockall(unix.MCL_CURRENT | unix.MCL_FUTURE | unix.MCL_ONFAULT); err != nil {
		return fmt.Errorf("memory-mlock: %w", err)
	}
	return nil
}

// mayLockAll reports whether the process has CAP_IPC_LOCK, which exempts it from RLIMIT_MEMLOCK.
func mayLockAll() bool {
	var caps [2]unix.CapUserData // version 3 has 64 bits
	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	return unix.Capget(&header, &caps[0]) == nil && caps[0].Effective&(1<<unix.CAP_IPC_LOCK) != 0
}
