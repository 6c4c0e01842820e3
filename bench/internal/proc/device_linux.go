package proc

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// DeviceWritten syncs the file system of dir and returns the bytes that its block device has written
// so far, for all processes. ok is false if the file system has no single device, like tmpfs.
//
// The per-process counter is no substitute, because it counts a whole folio for each small write.
func DeviceWritten(dir string) (bytes int64, ok bool) {
	f, err := os.Open(dir)
	if err != nil {
		return 0, false
	}
	defer f.Close()
	var st unix.Stat_t
	if unix.Fstat(int(f.Fd()), &st) != nil || unix.Syncfs(int(f.Fd())) != nil {
		return 0, false
	}
	b, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err != nil {
		return 0, false
	}
	var other, sectors int64 // a sector is 512 bytes on every device
	_, err = fmt.Sscan(string(b), &other, &other, &other, &other, &other, &other, &sectors)
	return sectors * 512, err == nil
}
