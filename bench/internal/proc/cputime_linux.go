package proc

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the user and system CPU time of a process, including threads that have exited. It uses the
// scheduler's count, which is in nanoseconds, because /proc/PID/stat only has hundredths of a second and
// /proc/PID/schedstat covers only one thread.
func cpuTime(pid int) (time.Duration, error) {
	// The clock ID is MAKE_PROCESS_CPUCLOCK(pid, CPUCLOCK_SCHED) of the kernel.
	const scheduler = 2
	clock := int32(^pid)<<3 | scheduler
	var ts unix.Timespec
	if err := unix.ClockGettime(clock, &ts); err != nil {
		return 0, fmt.Errorf("CPU time of process %d: %w", pid, err)
	}
	return time.Duration(ts.Nano()), nil
}
