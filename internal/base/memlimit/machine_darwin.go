package memlimit

import "golang.org/x/sys/unix"

// machineBytes returns the size of the machine's physical memory.
func machineBytes() (int64, error) {
	n, err := unix.SysctlUint64("hw.memsize")
	return int64(n), err
}
