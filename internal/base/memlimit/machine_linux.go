package memlimit

import "golang.org/x/sys/unix"

// machineBytes returns the size of the machine's physical memory.
func machineBytes() (int64, error) {
	var info unix.Sysinfo_t
	err := unix.Sysinfo(&info)
	return int64(info.Totalram) * int64(info.Unit), err
}
