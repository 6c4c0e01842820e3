package observability

import (
	"path/filepath"
	"time"

	"golang.org/x/sys/windows"
)

// CPUTime implements Resources.
func (OSResources) CPUTime() time.Duration {
	var created, exited, kernel, user windows.Filetime
	if err := windows.GetProcessTimes(windows.CurrentProcess(), &created, &exited, &kernel, &user); err != nil {
		return 0
	}
	// Filetime.Nanoseconds is for dates, so it would subtract an epoch.
	duration := func(t windows.Filetime) time.Duration {
		return (time.Duration(t.HighDateTime)<<32 | time.Duration(t.LowDateTime)) * 100 * time.Nanosecond
	}
	return duration(kernel) + duration(user)
}

// DiskSpace implements Resources.
func (OSResources) DiskSpace(dir string) (free, total int64) {
	name, err := windows.UTF16PtrFromString(filepath.FromSlash(dir))
	if err != nil {
		return 0, 0
	}
	var available, size uint64
	if err := windows.GetDiskFreeSpaceEx(name, &available, &size, nil); err != nil {
		return 0, 0
	}
	return int64(available), int64(size)
}
